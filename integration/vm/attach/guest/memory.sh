# Fills a small memory with dirty pages for a disk whose gateways are down.
ask create v/--size/1GiB/--pg-size/64MiB
sextant attach v --gateway $gateways --mkfs ext4 --mount /mnt
helper=$(pidof sextant)

echo "== no thread of the helper waits for dirty pages; it is not swapped out, and not killed for memory"
io_flusher=0x180000 # PF_MEMALLOC_NOIO and PF_LOCAL_THROTTLE, of PR_SET_IO_FLUSHER
check_flusher() {
  for thread in /proc/$1/task/*/stat; do
    [ $(($(cut -d' ' -f9 $thread) & io_flusher)) = $((io_flusher)) ] || fail "$thread may wait for dirty pages"
  done
  [ "$(cat /proc/$1/oom_score_adj)" = -1000 ] || fail "process $1 may be killed"
  [ "$(awk '/VmLck/ {print $2}' /proc/$1/status)" -gt 0 ] || fail "process $1 may be swapped out"
}
check_flusher $helper

files="1 2 3 4 5 6 7 8"
head -c 20m /tools/sextant > /tmp/data
memory() { awk -v what="$1:" '$1 == what {print $2}' /proc/meminfo; } # in KiB
unwritten() { echo $(($(memory Dirty) + $(memory Writeback))); }

echo 90 > /proc/sys/vm/dirty_ratio
echo 90 > /proc/sys/vm/dirty_background_ratio
# A journal commit or periodic writeback would block the writer early, at a time that depends on its speed.
echo 0 > /proc/sys/vm/dirty_writeback_centisecs
mount -o remount,commit=3600 /mnt
for f in $files; do echo > /mnt/$f; done # to make one the disk has to be read
sync
ask away
(for f in $files; do dd if=/tmp/data of=/mnt/$f bs=64k conv=notrunc 2> /dev/null; done) & writer=$!
before=0
until [ "$before" -gt 10000 ] && [ "$(unwritten)" -le "$before" ]; do
  before=$(unwritten)
  sleep 1
done
kill -0 $writer || fail "there was room for all of it"
echo "== unwritten: $before KiB of $(memory MemTotal), free: $(memory MemFree), available: $(memory MemAvailable)"

heal
echo "== a gateway is back"
wait $writer
sync
echo "== all is written"
sound
[ "$(pidof sextant)" = "$helper" ] || fail "the helper has died"
echo 3 > /proc/sys/vm/drop_caches
for f in $files; do cmp /tmp/data /mnt/$f; done
echo "== and read back"
umount /mnt
e2fsck -f -n /dev/nbd0
sextant detach v

echo "== a gateway with --io-flusher has the same protection (U14)"
sextant nbd --io-flusher --socket /tmp/nbd.sock --metadata 127.0.0.1:1 2> /tmp/gateway.log & local_gateway=$!
until grep -qs 'waiting for the metadata service' /tmp/gateway.log; do
  kill -0 $local_gateway || fail "the gateway has exited: $(cat /tmp/gateway.log)"
  sleep 1
done
check_flusher $local_gateway
kill $local_gateway
