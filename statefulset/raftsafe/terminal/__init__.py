"""The input and output of a command.

reader.py   reads files and pipes; structure.py limits text and JSON, and yaml_reader.py reads YAML
output.py   prints text and JSON, with tables.py and hints.py
program.py  runs a command as a whole process; signals.py turns a signal into an exception
"""
