// Load puts a closed-loop load on servers of etcd's v3 API. It has the flags and the dialogue of load.py.
// Any failed call or wrong answer ends it with exit code 1, except for a put that has a timeout.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/pkg/logutil"
	"go.etcd.io/etcd/pkg/transport"
)

var (
	endpoints   = flag.String("endpoints", "", "HOST:PORT, with commas; each client sends to them in turn")
	op          = flag.String("op", "put", "put, get, range, txn, lease or watch")
	clients     = flag.Int("clients", 64, "goroutines, each with one call at a time")
	connections = flag.Int("connections", 8, "clients of etcd that the goroutines share")
	valueSize   = flag.Int("value-size", 256, "bytes of a value")
	keys        = flag.Int("keys", 10000, "number of keys; a range reads all of them")
	timeout     = flag.Float64("timeout", 0, "seconds for a put; with it, failed puts are counted")
	caFile      = flag.String("ca", "", "the CA's certificate; with it, the clients use TLS")
	certFile    = flag.String("cert", "", "the certificate of the clients, which names their user")
	keyFile     = flag.String("key", "", "the key of that certificate")

	ctx    = context.Background()
	value  string
	failed int64
)

const (
	prefix   = "bench/"
	watchers = 100
	patience = 300 * time.Second
)

var operations = map[string]func(c *clientv3.Client, number int) error{
	"put": put, "get": get, "range": getRange, "txn": txn, "lease": lease, "watch": put,
}

func key(number int) string { return fmt.Sprintf("%s%08d", prefix, number%*keys) }

func put(c *clientv3.Client, number int) error {
	if *timeout == 0 {
		_, err := c.Put(ctx, key(number), value)
		return err
	}
	limited, cancel := context.WithTimeout(ctx, time.Duration(*timeout*float64(time.Second)))
	defer cancel()
	if _, err := c.Put(limited, key(number), value); err != nil {
		atomic.AddInt64(&failed, 1)
	}
	return nil
}

func get(c *clientv3.Client, number int) error { return read(c, 1, key(number)) }

func getRange(c *clientv3.Client, _ int) error { return read(c, *keys, prefix, clientv3.WithPrefix()) }

// read is linearizable, which is the client's default.
func read(c *clientv3.Client, count int, from string, options ...clientv3.OpOption) error {
	answer, err := c.Get(ctx, from, options...)
	if err == nil && (len(answer.Kvs) != count || string(answer.Kvs[count-1].Value) != value) {
		return fmt.Errorf("a read of %s did not return what was written", from)
	}
	return err
}

// txn has three compares, which always hold, and three puts.
func txn(c *clientv3.Client, number int) error {
	var compares []clientv3.Cmp
	var puts []clientv3.Op
	for i := number; i < number+3; i++ {
		compares = append(compares, clientv3.Compare(clientv3.Version(key(i)), "<", 1<<30))
		puts = append(puts, clientv3.OpPut(key(i), value))
	}
	answer, err := c.Txn(ctx).If(compares...).Then(puts...).Commit()
	if err == nil && !answer.Succeeded {
		return errors.New("the compares of a transaction did not hold")
	}
	return err
}

// lease grants a lease and revokes it.
func lease(c *clientv3.Client, _ int) error {
	granted, err := c.Grant(ctx, 60)
	if err == nil {
		_, err = c.Revoke(ctx, granted.ID)
	}
	return err
}

// watch starts the watchers. The function that it returns waits until each has received all puts.
func watch(pool []*clientv3.Client) func(puts int) {
	const last = prefix + "last"
	counts := make(chan int)
	// Without a revision, a follower that lags would also report the puts that opened the connections.
	now, err := pool[0].Get(ctx, last)
	check(err)
	from := clientv3.WithRev(now.Header.Revision + 1)
	for i := 0; i < watchers; i++ {
		changes := pool[i%len(pool)].Watch(ctx, prefix, from, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		<-changes
		go func() {
			count := 0
			for change := range changes {
				check(change.Err())
				for _, event := range change.Events {
					if string(event.Kv.Key) == last {
						counts <- count
						count = 0
					} else {
						count++
					}
				}
			}
			log.Fatal("a watch ended early")
		}()
	}
	return func(puts int) {
		_, err := pool[0].Put(ctx, last, "")
		check(err)
		for i := 0; i < watchers; i++ {
			if count := <-counts; count != puts {
				log.Fatalf("a watcher received %d events for %d puts", count, puts)
			}
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func inParallel(pool []*clientv3.Client, count int, work func(c *clientv3.Client, index int)) {
	var group sync.WaitGroup
	group.Add(count)
	for i := 0; i < count; i++ {
		go func(index int) {
			defer group.Done()
			work(pool[index%len(pool)], index)
		}(i)
	}
	group.Wait()
}

// prepare opens the connections, and writes the keys that the load will read.
func prepare() (pool []*clientv3.Client) {
	noise := make([]byte, *valueSize)
	rand.Read(noise)
	value = string(noise)
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ",")}
	if *timeout != 0 { // The client would log each failed put.
		quiet := logutil.DefaultZapLoggerConfig
		quiet.OutputPaths = nil
		config.LogConfig = &quiet
	}
	if *caFile != "" {
		var err error
		config.TLS, err = transport.TLSInfo{TrustedCAFile: *caFile, CertFile: *certFile, KeyFile: *keyFile}.ClientConfig()
		check(err)
	}
	for i := 0; i < *connections; i++ {
		c, err := clientv3.New(config)
		check(err)
		check(put(c, 0))
		pool = append(pool, c)
	}
	if *op == "get" || *op == "range" {
		const writers = 64
		inParallel(pool, writers, func(c *clientv3.Client, index int) {
			for number := index; number < *keys; number += writers {
				check(put(c, number))
			}
		})
	}
	return pool
}

// turn works until the seconds or the calls are used up, and returns the latency of every call in milliseconds.
func turn(pool []*clientv3.Client, seconds float64, calls int64) (latencies []float64) {
	var lock sync.Mutex
	began := time.Now()
	inParallel(pool, *clients, func(c *clientv3.Client, _ int) {
		var own []float64
		for (len(own) == 0 || time.Since(began).Seconds() < seconds) && atomic.AddInt64(&calls, -1) >= 0 {
			asked := time.Now()
			check(operations[*op](c, rand.Intn(*keys)))
			own = append(own, time.Since(asked).Seconds()*1e3)
		}
		lock.Lock()
		defer lock.Unlock()
		latencies = append(latencies, own...)
	})
	return latencies
}

// giveUpAfter ends the program unless its result is stopped in time. The client waits for ever for a dead server.
func giveUpAfter(limit time.Duration) *time.Timer {
	return time.AfterFunc(limit, func() { log.Fatal("the server does not answer") })
}

func main() {
	flag.Parse()
	if *endpoints == "" || operations[*op] == nil || *clients < 1 || *connections < 1 || *keys < 1 || *valueSize < 0 {
		flag.Usage()
		os.Exit(2)
	}
	timer := giveUpAfter(patience)
	pool := prepare()
	awaitWatchers, opsPerCall := func(int) {}, 1
	if *op == "watch" {
		awaitWatchers, opsPerCall = watch(pool), watchers
	}
	fmt.Println("ready")
	for {
		timer.Stop()
		var seconds float64
		var calls int64
		if _, err := fmt.Scan(&seconds, &calls); err != nil {
			return
		}
		timer = giveUpAfter(time.Duration(seconds)*time.Second + patience)
		began := time.Now()
		latencies := turn(pool, seconds, calls)
		awaitWatchers(len(latencies))
		elapsed := time.Since(began)
		sort.Float64s(latencies)
		check(json.NewEncoder(os.Stdout).Encode(map[string]float64{
			"ops":     float64(len(latencies) * opsPerCall),
			"failed":  float64(atomic.SwapInt64(&failed, 0)),
			"seconds": elapsed.Seconds(),
			"p50_ms":  latencies[len(latencies)/2],
			"p99_ms":  latencies[len(latencies)*99/100],
		}))
	}
}
