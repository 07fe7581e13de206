"""What all parts of a store node build on: clocks, timers, histograms, JSON lines and listening sockets."""
