package origin

import (
	"context"
	"slices"
	"sync"
)

// cache is an LRU cache that loads each value once for all concurrent callers. It keeps the most
// recently used values, up to a total weight.
type cache[K comparable, T any] struct {
	capacity int
	weight   func(T) int
	tasks    *sync.WaitGroup

	mu struct {
		sync.Mutex
		all  map[K]*entry[T]
		used []K // loaded keys, least recently used first
		sum  int
	}
}

type entry[T any] struct {
	ready chan struct{} // closed when value or err is set
	value T
	err   error
}

func newCache[K comparable, T any](tasks *sync.WaitGroup, capacity int, weight func(T) int) *cache[K, T] {
	c := &cache[K, T]{capacity: capacity, weight: weight, tasks: tasks}
	c.mu.all = map[K]*entry[T]{}
	return c
}

// get returns the value for k. It starts read unless the value is cached or already being loaded.
func (c *cache[K, T]) get(ctx context.Context, k K, read func() (T, error)) (T, error) {
	c.mu.Lock()
	e := c.mu.all[k]
	if e == nil {
		e = &entry[T]{ready: make(chan struct{})}
		c.mu.all[k] = e
		c.tasks.Go(func() {
			e.value, e.err = read()
			c.admit(k, e)
			close(e.ready)
		})
	} else if i := slices.Index(c.mu.used, k); i >= 0 {
		c.mu.used = append(slices.Delete(c.mu.used, i, i+1), k)
	}
	c.mu.Unlock()
	select {
	case <-e.ready:
		return e.value, e.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

func (c *cache[K, T]) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.all, c.mu.used, c.mu.sum = map[K]*entry[T]{}, nil, 0
}

// admit accounts for a loaded value, and evicts others to make room. A failed load is not cached, so
// the next caller retries it.
func (c *cache[K, T]) admit(k K, e *entry[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.all[k] != e {
		return // the cache was emptied meanwhile
	}
	if e.err != nil {
		delete(c.mu.all, k)
		return
	}
	c.mu.used = append(c.mu.used, k)
	c.mu.sum += c.weight(e.value)
	for c.mu.sum > c.capacity && len(c.mu.used) > 1 {
		old := c.mu.used[0]
		c.mu.used = slices.Delete(c.mu.used, 0, 1)
		c.mu.sum -= c.weight(c.mu.all[old].value)
		delete(c.mu.all, old)
	}
}
