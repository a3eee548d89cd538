# Two devices grow under a kernel that first waits for their requests in flight. Those of "slow" wait for the
# volume's limit, longer than the kernel's timer for them runs. Those of "hung" wait for a write quorum, and
# it loses its gateway while the kernel waits.
has_grown() { [ "$(cat /sys/block/$1/size)" = $((320 * 2048)) ]; }

ask create slow/--size/256MiB/--pg-size/64MiB/--copies/1
ask create hung/--size/256MiB/--pg-size/64MiB
ask set slow/--iops/2/--bandwidth/64KiB
first=${gateways%%,*} second=${gateways#*,}
sextant attach hung nbd1 --gateway $second,$first --patience 1m
helper=$(pidof sextant)
sextant attach slow nbd0 --gateway $first --patience 1m

dd if=/dev/zero of=/dev/nbd0 bs=20M count=1 oflag=direct & slow=$! # at that limit it outlasts this test
fio --name=slow --filename=/dev/nbd0 --rw=randwrite --bs=4k --size=4m --direct=1 --ioengine=libaio --iodepth=10 \
  --time_based --runtime=1h > /tmp/fio.out 2>&1 & fio=$!
until dmesg | grep -q "nbd0: Possible stuck request"; do sleep 0.5; done
ask resize slow/--size/320MiB
until has_grown nbd0; do
  kill -0 $fio || { cat /tmp/fio.out; fail "fio has ended"; }
  sleep 0.5
done
ask set slow/--iops/none/--bandwidth/none
wait $slow || fail "the write that waited for the limit has failed"
dd if=/dev/nbd0 of=/dev/null bs=4k count=1 skip=$((320 * 256 - 1)) iflag=direct
kill $fio || { cat /tmp/fio.out; fail "fio has ended"; }
wait $fio || true

dd if=/dev/urandom of=/dev/nbd1 bs=4k count=1 oflag=direct # zeroes would need no copy
ask stall 0
dd if=/dev/urandom of=/dev/nbd1 bs=4k count=1 oflag=direct & hung=$!
until dmesg | grep -q "nbd1: Possible stuck request"; do sleep 0.5; done
ask resize hung/--size/320MiB
until grep -q freeze /proc/$helper/task/*/wchan 2> /dev/null; do
  ! has_grown nbd1 || fail "this kernel does not wait for requests in flight: this shows nothing"
  sleep 0.5
done
ask kill $second
ask unstall 0
wait $hung || fail "the write that hung has failed"
until has_grown nbd1; do sleep 0.5; done
if dmesg | grep "Connection timed out"; then fail "the driver has ended a connection that was only slow"; fi
sound
