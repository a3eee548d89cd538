package metadata

import "google.golang.org/grpc"

// Divert makes the client's direct calls to the member at addr go to another address, as
// if the network had lost the way.
func Divert(c *Client, addr, to string) (err error) {
	p := c.link.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.conns[route{addr: addr}], err = grpc.NewClient("passthrough:///"+to, grpc.WithTransportCredentials(p.creds))
	return err
}
