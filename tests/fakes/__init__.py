"""In-memory stand-ins for the systems that raftsafe talks to, and helpers that several suites share."""
