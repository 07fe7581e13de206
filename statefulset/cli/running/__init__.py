"""Gives a local program its secrets as variables, for `safe run`.

_variables.py  decides which field becomes which variable
_reserved.py   knows the variables that control a program, which a secret's writer must not choose
_process.py    replaces `safe` with the program
"""
