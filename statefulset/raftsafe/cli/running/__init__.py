"""Gives a local program its secrets as variables, for `safe run`.

variables.py   decides which field becomes which variable
reserved.py    knows the variables that control a program, which a secret's writer must not choose
process.py     replaces `safe` with the program
"""
