#!/bin/sh
# Stands in for a test program. It lists one test and one ignored helper, and runs the name of a test as a script.
case "$*" in
--list*--ignored) echo "helper: test" ;;
--list*) printf 'helper: test\nreal: test\n' ;;
*) eval "$2" ;;
esac
