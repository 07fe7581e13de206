"""Shows and follows a rollout for `safe rollout`. statefulset/rollouts finds out its state.

_status.py        prints the state of a rollout, with its warnings and hints
_summary.py       words the summary line; _table.py builds the table of pods
_canary_story.py  words each stage of a canary, and its outcome
_held_pods.py     words what a held pod waits for; _undo.py, why a canary was undone
patience.py       decides for how long `--wait` follows a rollout
_declared.py      waits until a SafeSecret's spec is in the store; _rotation.py, until a rotation's value is current
_check.py         lets a user's command decide a paused canary; _check_command.py runs that command
_check_process.py starts the command's shell, and ends what that leaves running
_check_pods.py    follows the pause, and checks each pod; _check_results.py decides what the results prove
"""
