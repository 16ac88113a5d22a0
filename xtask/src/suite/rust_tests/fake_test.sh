#!/bin/sh
# Stands in for a test program. It lists an ignored test and a quick one, and runs the name of a test as a script.
case "$*" in
--list*--ignored) echo "slow: test" ;;
--list*) printf 'slow: test\nquick: test\n' ;;
*) eval "$2" ;;
esac
