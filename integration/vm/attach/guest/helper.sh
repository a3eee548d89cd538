# Kills a volume's attach helper at each of its steps. The next helper must resume from there.
helpers() { pidof sextant | wc -w; }
kept() { # the device carries requests, and has what was written
  dd if=/dev/nbd0 of=/tmp/back bs=64k count=1 iflag=direct 2> /dev/null && cmp /tmp/data /tmp/back || fail "the disk has other data"
}

ask create v/--size/256MiB/--pg-size/64MiB
gateway=${gateways%%,*}

echo "== killed before there is a device"
ask cut "$gateway"
sextant attach v --gateway "$gateway" 2> /tmp/said & first=$!
until [ "$(helpers)" = 2 ]; do sleep 0.05; done
for pid in $(pidof sextant); do [ "$pid" = $first ] || kill -9 "$pid"; done
if wait $first; then fail "it is attached, and nothing keeps it so"; fi
grep "the attach helper exited without reporting" /tmp/said
heal

echo "== two at once"
sextant attach v --gateway $gateways 2> /tmp/one & one=$!
sextant attach v --gateway $gateways 2> /tmp/two & two=$!
attached=0
for pid in $one $two; do if wait $pid; then attached=$((attached + 1)); fi; done
cat /tmp/one /tmp/two
[ $attached -gt 0 ] && [ "$(helpers)" = 1 ] && [ "$(sextant attach | wc -l)" = 2 ] || fail "$attached of two have attached it, $(helpers) helpers run"
if sextant attach v --gateway $gateways --foreground 2> /tmp/said; then fail "there are two helpers"; fi
grep "another process on this machine already keeps volume v attached" /tmp/said
[ "$(cat /sys/block/nbd0/queue/write_cache)" = "write through" ] || fail "the kernel assumes a write cache"
until [ "$(cat /sys/block/nbd0/queue/read_ahead_kb)" = 2048 ]; do sleep 0.05; done
head -c 65536 /tools/sextant > /tmp/data
dd if=/tmp/data of=/dev/nbd0 bs=64k oflag=direct 2> /dev/null

echo "== killed when the kernel has made the device, and before the driver's defaults are changed"
kill -9 $(pidof sextant)
echo 30000 > /sys/block/nbd0/queue/io_timeout
sextant attach v --gateway $gateways
until [ "$(cat /sys/block/nbd0/queue/io_timeout)" = 2000 ]; do sleep 0.05; done
kept

echo "== killed while it looks for a gateway"
ask away
until [ -z "$(via v)" ]; do sleep 0.05; done
kill -9 $(pidof sextant)
sextant attach v --gateway $gateways
heal
kept

echo "== killed when the kernel has a new connection that has carried nothing yet"
ask halfway "$(via v)"
kill -9 $(pidof sextant)
sextant attach v --gateway $gateways
heal
kept

echo "== a program that has the disk open, without a mount, keeps it"
exec 3<> /dev/nbd0
if sextant detach v 2> /tmp/said; then fail "it was cut off"; fi
cat /tmp/said
grep "/dev/nbd0 is open in .* (process $$): release it first, or use --force" /tmp/said
[ "$(helpers)" = 1 ] || fail "its helper has ended"
kept
exec 3>&-
sound

echo "== other gateways are tried first, and then it goes there in one short pause"
changes() { sextant attach --output json | sed -n 's/.*"changes": \(.*\),/\1/p'; }
until [ -n "$(via v)" ]; do sleep 0.05; done
from=$(via v) before=$(changes)
if sextant attach v --gateway 127.0.0.1:1 2> /tmp/said; then fail "it is given a gateway that does not answer"; fi
grep "v remains attached with its old settings: cannot reach any gateway: 127.0.0.1:1 (connection refused)" /tmp/said
[ "$(via v)" = "$from" ] && [ "$(changes)" = "$before" ] || fail "it has left its gateway"
sound
to=${gateways#*,}
[ "$from" != "$to" ] || to=${gateways%%,*}
(while [ ! -e /tmp/moved ]; do dd if=/tmp/data of=/dev/nbd0 bs=4k oflag=direct 2> /dev/null || fail "a write fails"; done) & writer=$!
(while [ ! -e /tmp/moved ]; do cat /sys/block/nbd0/queue/io_timeout; sleep 0.02; done | sort -u > /tmp/timeouts) & watcher=$!
sextant attach v --gateway "$to"
kept
touch /tmp/moved
wait $writer
wait $watcher
[ "$(via v)" = "$to" ] && [ "$(changes)" = $((before + 1)) ] || fail "it is at $(via v), after $(changes) changes"
[ "$(cat /tmp/timeouts)" = 2000 ] || fail "io_timeout was $(cat /tmp/timeouts)"
[ "$(dmesg | grep -c "reconnected socket")" = 1 ] || fail "it has got more than one connection"
sound
sextant detach v

echo "== a disk that takes no writes"
sextant attach v --gateway $gateways --read-only
kept
if dd if=/tmp/data of=/dev/nbd0 bs=64k oflag=direct 2> /tmp/said; then fail "it takes writes"; fi
if sextant attach v --gateway $gateways 2> /tmp/said; then fail "it is said to take writes now"; fi
grep "v is already attached read-only as /dev/nbd0: add --read-only, or detach it first" /tmp/said

echo "== by force it is taken from a program that has it open, which is named"
exec 3< /dev/nbd0
sextant detach v --force 2> /tmp/said
grep "/dev/nbd0 is still open in .* (process $$), and its I/O now fails: release it before you attach v again" /tmp/said
if sextant attach v --gateway $gateways --read-only 2> /tmp/said; then fail "a device is attached that has ended"; fi
grep "was detached with --force, but is still open: release it first (open in .* (process $$)" /tmp/said
exec 3<&-
