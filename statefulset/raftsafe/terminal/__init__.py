"""The input and output of a command.

reader.py   reads files and pipes; structure.py limits YAML and JSON, and yaml_diagnosis.py explains their errors
output.py   prints text and JSON, with tables.py and hints.py
program.py  runs a command as a whole process; signals.py turns a signal into an exception
"""
