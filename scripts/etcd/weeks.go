// Weeks holds a lock and an office, and waits for both, for as long as it runs: weeks USER PASSWORD TTL ENDPOINT...
// weeks.py describes its input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

var ctx = context.Background()

func expect(got, want any) {
	if got != want {
		log.Panicf("got %v, want %v", got, want)
	}
}

func must[T any](result T, err error) T {
	expect(err, nil)
	return result
}

// A candidate wants the lock and the office, on a connection of its own.
type candidate struct {
	session *concurrency.Session
	lock    *concurrency.Mutex
	office  *concurrency.Election
	results chan error // of Lock and of Campaign
}

func apply(name string) candidate {
	client := must(clientv3.New(clientv3.Config{Username: os.Args[1], Password: os.Args[2], Endpoints: os.Args[4:]}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(must(strconv.Atoi(os.Args[3])))))
	c := candidate{
		session, concurrency.NewMutex(session, "go/lock"), concurrency.NewElection(session, "go/office"), make(chan error, 2),
	}
	go func() { c.results <- c.lock.Lock(ctx) }()
	go func() { c.results <- c.office.Campaign(ctx, name) }()
	return c
}

func (c candidate) awaitBoth() {
	expect(<-c.results, nil)
	expect(<-c.results, nil)
}

// checkQuiet fails if the session has ended, or if a call has returned that should still wait.
func (c candidate) checkQuiet() {
	select {
	case <-c.session.Done():
		log.Panic("a session has ended")
	case err := <-c.results:
		log.Panicf("a waiter has stopped waiting: %v", err)
	default:
	}
}

// awaitLeader reads past repetitions of the last value, which Observe sends when it starts a new watch.
func awaitLeader(news <-chan clientv3.GetResponse, value string) {
	for leader := range news {
		if string(leader.Kvs[0].Value) == value {
			return
		}
	}
	log.Panic("the observer has ended")
}

func main() {
	holder := apply("holder")
	holder.awaitBoth()
	waiter := apply("waiter")
	news := concurrency.NewElection(waiter.session, "go/office").Observe(ctx)
	for round, input := 0, bufio.NewScanner(os.Stdin); input.Scan(); round++ {
		holder.checkQuiet()
		waiter.checkQuiet()
		expect(must(holder.session.Client().Txn(ctx).If(holder.lock.IsOwner()).Commit()).Succeeded, true)
		expect(holder.office.Proclaim(ctx, strconv.Itoa(round)), nil)
		awaitLeader(news, strconv.Itoa(round))
		fmt.Println("ok")
	}
	expect(holder.lock.Unlock(ctx), nil)
	expect(holder.office.Resign(ctx), nil)
	waiter.awaitBoth()
	awaitLeader(news, "waiter")
}
