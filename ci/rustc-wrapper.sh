#!/usr/bin/env bash
# The RUSTC_WRAPPER of ci/test.sh. It turns optimization off for the command and for tests, where it
# takes more time than it saves. A profile cannot say this, because it applies to a whole package.
case " $* " in
    *" --crate-name simulation "*) exec "$@" ;;
    *" --test "* | *" --crate-type bin "*) exec "$@" -C opt-level=0 ;;
    *) exec "$@" ;;
esac
