"""Plans and carries out `safe move`. The command is in cli/commands/move.py, and its checks are in doctor/moves.

Charts differ in where they take their pods' annotations. A *setting* is such a place in the values, for example
`worker.podAnnotations`, and a *block* is the annotations that the move writes there.

These act:
steps.py          the steps of a move and of a move back, in order; start here
own_file.py       chooses the release's values file
cluster.py        reads the live workloads
secrets.py        copies values between Kubernetes and the store
programs.py       runs Helm, and finds the images' entrypoints
registry.py       runs the programs that read an image
local_chart.py    reads a chart's templates from disk
values_file.py    edits the file of Helm values

These decide:
plan.py           which blocks the release's values need
settings.py       which settings the chart has, and which of them to use
entrypoints.py    the annotation that says what the images run
side_effects.py   what else the blocks would change in the release
helm_command.py   whether the user's Helm command can be used, and how to print it
helm_errors.py    which parts of Helm's errors can be shown
deletion.py       whether a moved Secret can be deleted

These describe:
request.py        what the user wants to move
release.py        a release, as Helm has rendered it
"""
