name: Bug report
description: Report something that does not work as the manual describes.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        **Never include secret values, tokens or keys.** Report a vulnerability privately, on the Security tab.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the whole error, with its code and hint.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce it
      description: List the commands and the pod's `raftsafe.io/` annotations. Say whether it also happens with `safe dev`.
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: Paste the output of `safe --version` and `kubectl version`. Name your kind of cluster, and how you installed the store.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of safe doctor
      description: It has no values, but it names secrets, pods and Kubernetes nodes. Remove the names that are private.
      render: text
