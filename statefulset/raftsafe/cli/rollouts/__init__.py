"""Shows and follows a rollout for `safe rollout`, and for a write. client/rollouts finds out its state.

watch.py          polls a rollout; written.py follows the canaries of a write
status.py         prints the state of a rollout, with its warnings and hints
summary.py        words the summary line; table.py builds the table of pods
canary_story.py   words each step of a canary's plan
outcome.py        decides the last line and the exit code; undo.py words why a canary was undone
patience.py       decides for how long a command follows a rollout
declared.py       waits until a SafeSecret's spec is in the store; rotation.py, until a rotation's value is current
check.py          lets a user's command decide a paused canary; check_command.py runs that command
check_process.py starts the command's shell, and ends what that leaves running
check_pods.py     follows the pause, and checks each pod; check_results.py decides what the results prove
"""
