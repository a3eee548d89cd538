package bench

// disk is a volume that a server exports, as its clients see it.
type disk struct {
	name string
	// client is where its clients run.
	client host
	// engine holds the fio arguments that select the disk, and env any environment variables that
	// fio needs for it.
	engine, env []string
	// fuse holds the arguments that select the disk for nbdfuse.
	fuse []string
}

// nbdDisk returns the disk for the NBD export at uri.
func nbdDisk(uri string, client host) disk {
	return disk{name: uri, client: client, engine: []string{"--ioengine=nbd", "--uri=" + uri}, fuse: []string{uri}}
}
