#!/usr/bin/env bash
# The RUSTC_WRAPPER of ci/test.sh. It turns optimization off for the command and for the tests, where
# it takes more time than it saves. A profile cannot say this, because it applies to a whole package.
if [[ " $* " == *" --test "* || " $* " == *" --crate-type bin "* ]]; then
    exec "$@" -C opt-level=0
fi
exec "$@"
