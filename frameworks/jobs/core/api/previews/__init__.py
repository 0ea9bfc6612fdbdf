"""Say what a change would do, without making it.

A handler first validates its request, so a dry run is refused exactly if the change would be. The
command line and the console both show these sentences.
"""
