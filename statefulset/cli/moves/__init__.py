"""Plans and carries out `safe move`. The command is in cli/commands/_move.py, and its checks are in doctor/moves.

_plan.py         decides which annotations the release's values need
_programs.py     runs Helm, and the programs that read images
_secrets.py      copies values between Kubernetes and the store
_values_file.py  edits the file of Helm values
"""
