package nbd

import "time"

// SettleTimeForTesting is settleTime.
const SettleTimeForTesting = settleTime

// SetStallTimeForTesting overrides stallTimeMax. Call it before the server has clients.
func SetStallTimeForTesting(s *Server, d time.Duration) { s.evictor.after = d }

// ReadsNoMoreForTesting reports whether all connections have been told to stop reading.
func (s *Server) ReadsNoMoreForTesting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.mu.conns {
		c.mu.Lock()
		stopping := c.mu.stopping
		c.mu.Unlock()
		if !stopping {
			return false
		}
	}
	return true
}
