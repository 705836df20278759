// A load with the shape of Kubernetes' storage, through go-dqlite's driver.
//
//	kubernetes-load ADDRESS concurrent|one-writer
//
// It reads one request per line of JSON, runs that turn, and prints the result. It exits with 1 if a result is wrong.
// Polls, lookups, lists and compactions are triggered by revisions, not by time, so a write costs every server the same work.
package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log"
	"os"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/canonical/go-dqlite/client"
	"github.com/canonical/go-dqlite/driver"
)

const (
	namespaces          = 2
	objectsPerNamespace = 500
	valueBytes          = 2000
	watcherCount        = 3
	revisionsPerPoll    = 10
	revisionsPerLookup  = 10
	revisionsPerList    = 100
	revisionsPerCompact = 1000
	pollLimit           = 500
	maxConnections      = 80
)

const schema = `
	CREATE TABLE event (
		revision INTEGER PRIMARY KEY AUTOINCREMENT, path TEXT NOT NULL, replaces INTEGER NOT NULL, body BLOB, replaced_body BLOB
	);
	CREATE INDEX event_path ON event (path, revision);
	CREATE UNIQUE INDEX event_replaces ON event (replaces, path);
	CREATE TABLE compacted (revision INTEGER NOT NULL);
	INSERT INTO compacted VALUES (0)`

const (
	// A compare-and-swap: it inserts nothing unless the caller names the object's latest revision.
	putSQL = `
		INSERT INTO event (path, replaces, body, replaced_body)
		SELECT ?1, ?2, ?3, (SELECT body FROM event WHERE revision = ?2)
		WHERE ?2 = (SELECT coalesce(max(revision), 0) FROM event WHERE path = ?1)`
	pollSQL = `SELECT revision, path, body, replaced_body FROM event WHERE revision > ? ORDER BY revision LIMIT ?`
	// A lookup is a list of one path.
	listSQL = `
		SELECT revision, path, body FROM event
		WHERE revision IN (SELECT max(revision) FROM event WHERE path BETWEEN ?1 AND ?2 GROUP BY path)
		ORDER BY path LIMIT ?3`
	compactSQL = `
		DELETE FROM event WHERE revision IN (
			SELECT replaces FROM event WHERE revision > (SELECT revision FROM compacted) AND revision <= ?
		)`
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Summarizes the events that were written, or that a watcher has received.
type tally struct {
	count    atomic.Int64
	checksum atomic.Uint32
}

func (t *tally) add(revision int64, body []byte) {
	t.checksum.Add(crc32.Update(uint32(revision), crc32.IEEETable, body))
	t.count.Add(1)
}

type store struct {
	db                     *sql.DB
	putter, poller, lister *sql.Stmt
	// Has one slot for C dqlite, which rejects concurrent writers.
	writeSlots chan struct{}
	latest     [namespaces * objectsPerNamespace]int64
	written    tally
	watchers   [watcherCount]tally
}

func open(address string, writers int) *store {
	nodes := client.NewInmemNodeStore()
	check(nodes.Set(context.Background(), []client.NodeInfo{{Address: address}}))
	db := sql.OpenDB(must(must(driver.New(nodes)).OpenConnector("kubernetes")))
	db.SetMaxIdleConns(maxConnections)
	must(db.Exec(schema))
	s := &store{
		db:         db,
		putter:     must(db.Prepare(putSQL)),
		poller:     must(db.Prepare(pollSQL)),
		lister:     must(db.Prepare(listSQL)),
		writeSlots: make(chan struct{}, writers),
	}
	for object := range s.latest {
		s.put(object)
	}
	return s
}

func prefixOf(namespace int) string {
	return fmt.Sprintf("/registry/pods/namespace-%d/", namespace%namespaces)
}

func pathOf(object int) string {
	return fmt.Sprintf("%spod-%d", prefixOf(object), object)
}

func (s *store) put(object int) int64 {
	body := make([]byte, valueBytes)
	must(rand.Read(body))
	path := pathOf(object)
	s.writeSlots <- struct{}{}
	result := must(s.putter.Exec(path, s.latest[object], body))
	<-s.writeSlots
	if must(result.RowsAffected()) != 1 {
		log.Fatalf("the latest revision of %s is not %d", path, s.latest[object])
	}
	revision := must(result.LastInsertId())
	s.latest[object] = revision
	s.written.add(revision, body)
	return revision
}

func (s *store) poll(watcher *tally) {
	first := watcher.count.Load()
	rows := must(s.poller.Query(first, pollLimit))
	for rows.Next() {
		var revision int64
		var path, body, replacedBody sql.RawBytes
		check(rows.Scan(&revision, &path, &body, &replacedBody))
		if expected := watcher.count.Load() + 1; revision != expected {
			log.Fatalf("a watcher received revision %d instead of %d", revision, expected)
		}
		watcher.add(revision, body)
	}
	check(rows.Err())
	if watcher.count.Load()-first == pollLimit {
		s.poll(watcher)
	}
}

func (s *store) list() {
	prefix := prefixOf(int(s.written.count.Load() / revisionsPerList))
	s.listRange(prefix, prefix+"~", objectsPerNamespace)
}

func (s *store) lookUp() {
	path := pathOf(int(s.written.count.Load()) % len(s.latest))
	s.listRange(path, path, 1)
}

func (s *store) listRange(first, last string, expected int) {
	// Kubernetes asks for one more row than it needs, to learn whether the list continues.
	rows := must(s.lister.Query(first, last, expected+1))
	count := 0
	for rows.Next() {
		count++
	}
	check(rows.Err())
	if count != expected {
		log.Fatalf("a list has %d objects instead of %d", count, expected)
	}
}

// Deletes the replaced revisions that all watchers have received.
func (s *store) compact() {
	revision := s.written.count.Load()
	for i := range s.watchers {
		if seen := s.watchers[i].count.Load(); seen < revision {
			revision = seen
		}
	}
	s.writeSlots <- struct{}{}
	tx := must(s.db.Begin())
	must(tx.Exec(compactSQL, revision))
	must(tx.Exec(`UPDATE compacted SET revision = ?`, revision))
	check(tx.Commit())
	<-s.writeSlots
}

// Background work that is due at every `period`-th revision. Writers wait if it falls behind.
type task struct {
	period int64
	due    chan struct{}
}

func (s *store) startTasks(running *sync.WaitGroup) (tasks []task) {
	start := func(period int64, work func()) {
		due := make(chan struct{}, 16)
		tasks = append(tasks, task{period, due})
		running.Add(1)
		go func() {
			defer running.Done()
			for range due {
				work()
			}
		}()
	}
	for i := range s.watchers {
		watcher := &s.watchers[i]
		start(revisionsPerPoll, func() { s.poll(watcher) })
	}
	start(revisionsPerLookup, s.lookUp)
	start(revisionsPerList, s.list)
	start(revisionsPerCompact, s.compact)
	return tasks
}

func (s *store) verifyWatchers() {
	for i := range s.watchers {
		watcher := &s.watchers[i]
		s.poll(watcher)
		if watcher.count.Load() != s.written.count.Load() || watcher.checksum.Load() != s.written.checksum.Load() {
			log.Fatalf("a watcher's %d events differ from the %d acknowledged writes", watcher.count.Load(), s.written.count.Load())
		}
	}
}

type request struct{ Writers, Writes int }

type result struct {
	Rate  float64 `json:"rate"`
	P99Ms float64 `json:"p99Ms"`
}

func (s *store) run(turn request) result {
	var writers, background sync.WaitGroup
	start := time.Now()
	tasks := s.startTasks(&background)
	latencies := make([]float64, turn.Writes)
	for writer := 0; writer < turn.Writers; writer++ {
		writers.Add(1)
		go func(writer int) {
			defer writers.Done()
			// Each object has one writer, so a failed compare-and-swap is an error.
			objects := len(s.latest) / turn.Writers * turn.Writers
			for i := writer; i < turn.Writes; i += turn.Writers {
				sent := time.Now()
				revision := s.put(i % objects)
				latencies[i] = 1000 * time.Since(sent).Seconds()
				for _, task := range tasks {
					if revision%task.period == 0 {
						task.due <- struct{}{}
					}
				}
			}
		}(writer)
	}
	writers.Wait()
	for _, task := range tasks {
		close(task.due)
	}
	background.Wait()
	s.verifyWatchers()
	sort.Float64s(latencies)
	return result{float64(turn.Writes) / time.Since(start).Seconds(), latencies[turn.Writes*99/100]}
}

func main() {
	writers := maxConnections
	if os.Args[2] == "one-writer" {
		writers = 1
	}
	s := open(os.Args[1], writers)
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for input.More() {
		var turn request
		check(input.Decode(&turn))
		check(output.Encode(s.run(turn)))
	}
}
