"""The installation as a Helm chart, made from the packaged manifests: `safe install --chart FOLDER`."""
