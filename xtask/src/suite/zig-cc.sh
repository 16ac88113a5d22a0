#!/bin/sh
# Compiles C for macOS with the Zig in $ZIG, which has Apple's C headers. Drops the flags with which Apple's compiler selects
# the target, because Zig rejects them.
set -eu

previous=
for argument do
    shift
    case $previous,$argument in
        *,--target=* | *,-mmacosx-version-min=* | *,-arch | -arch,*) ;;
        *) set -- "$@" "$argument" ;;
    esac
    previous=$argument
done
exec "$ZIG" cc -target aarch64-macos "$@"
