// Runs the same loads on etcd in Rust and on the Go etcd, each in a cgroup with a memory limit. Ours must survive every
// load, and serve whatever the Go etcd serves.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"time"
)

// A trial is one load in one limit.
type trial struct {
	name      string
	mebibytes int
	load      func(*member) error
	// Whether ours may refuse a part of the load, provided that the Go etcd does not serve it either.
	mayRefuse bool
	// Whether the load relies on something that only ours does, or is far beyond the Go etcd.
	isOursOnly bool
	isSampled  bool
	flags      []string
}

func trials(seed int64, mixes int, apiServer string) []trial {
	all := []trial{
		{name: "list-62MB", mebibytes: 512, load: lists(620, 1), isSampled: true},
		{name: "list-140MB", mebibytes: 256, load: lists(1400, 3), isOursOnly: true, isSampled: true},
		{name: "list-200MB", mebibytes: 512, load: lists(2000, 4)},
		{name: "list-270MB", mebibytes: 2048, load: lists(2700, 1)},
		{name: "list-of-small-values", mebibytes: 256, load: listOfSmallValues},
		{name: "watch-streams", mebibytes: 256, load: watchStreams, isSampled: true},
		{name: "watchers", mebibytes: 256, load: watchers},
		{name: "watchers", mebibytes: 1024, load: watchers},
		{name: "distant-put", mebibytes: 256, load: distantPut},
		{name: "distant-put", mebibytes: 2048, load: distantPut},
		{name: "put-burst", mebibytes: 256, load: putBurst(1, 400)},
		{name: "put-burst-of-many", mebibytes: 256, load: putBurst(300, 1)},
		{name: "raised-limit", mebibytes: 160, load: raisedLimit, isOursOnly: true, isSampled: true},
		{name: "raised-limit-below-the-setting", mebibytes: 160, load: raisedLimit, isOursOnly: true, isSampled: true,
			flags: []string{"--memory-limit=2GiB"}},
		{name: "flood", mebibytes: 256, load: flood, isOursOnly: true, isSampled: true},
		{name: "flood-of-connections", mebibytes: 256, load: floodOfConnections, isOursOnly: true},
	}
	if apiServer != "" {
		all = append(all, trial{name: "kubernetes", mebibytes: 512, load: kubernetes(apiServer)})
	}
	for number := range mixes {
		mebibytes := []int{256, 512, 2048}[number%3]
		seed := seed + int64(number)
		name := fmt.Sprint("mix-", seed)
		all = append(all, trial{name: name, mebibytes: mebibytes, load: mix(seed), mayRefuse: true, isSampled: number == 0})
	}
	return all
}

// An outcome is what became of a load.
type outcome struct {
	failure  error
	isKilled bool
	peak     int
	took     time.Duration
}

func (o outcome) String() string {
	switch {
	case o.isKilled:
		return "killed"
	case o.failure != nil:
		return fmt.Sprintf("failed (%v)", o.failure)
	}
	return fmt.Sprintf("served in %d MiB and %.1f s", o.peak>>20, o.took.Seconds())
}

func (t trial) run(programs string, isOurs bool) (outcome, error) {
	m, err := start(programs, t.mebibytes, isOurs, t.flags)
	if err != nil {
		return outcome{}, err
	}
	defer m.close()
	began := time.Now()
	failure := t.load(m)
	result := outcome{failure: failure, took: time.Since(began), peak: m.peak()}
	if failure != nil {
		result.isKilled = m.hasEnded(time.Second)
		if isOurs {
			fmt.Println(m.lastLines())
		}
	}
	return result, nil
}

func (t trial) judge(ours, reference string) (bool, error) {
	own, err := t.run(ours, true)
	if err != nil {
		return false, err
	}
	isGood := own.failure == nil
	report := fmt.Sprintf("%s in %d MiB: ours %v", t.name, t.mebibytes, own)
	if !t.isOursOnly {
		other, err := t.run(reference, false)
		if err != nil {
			return false, err
		}
		isGood = isGood || (t.mayRefuse && !own.isKilled && other.failure != nil)
		report += fmt.Sprint("; the Go etcd ", other)
	}
	fmt.Println(map[bool]string{true: "ok:", false: "FAILED:"}[isGood], report)
	return isGood, nil
}

func main() {
	ours := flag.String("ours", "", "the folder with our etcd")
	reference := flag.String("reference", "", "the folder with the Go etcd")
	apiServer := flag.String("api-server", "", "a kube-apiserver, for the trial with Secrets")
	isSample := flag.Bool("sample", false, "run only a few short trials")
	only := flag.String("only", "", "run only the trials whose names match this expression")
	seed := flag.Int64("seed", 100, "the seed of the first random mix")
	mixes := flag.Int("mixes", 6, "the number of random mixes")
	flag.Parse()
	wanted := regexp.MustCompile(*only)
	code := 0
	for _, t := range trials(*seed, *mixes, *apiServer) {
		if (*isSample && !t.isSampled) || !wanted.MatchString(t.name) {
			continue
		}
		isGood, err := t.judge(*ours, *reference)
		if errors.Is(err, errNoCgroup) {
			fmt.Println("SKIPPED:", err)
			break
		}
		if err != nil {
			fmt.Printf("FAILED: %s: %v\n", t.name, err)
		}
		if !isGood {
			code = 1
		}
	}
	os.Exit(code)
}
