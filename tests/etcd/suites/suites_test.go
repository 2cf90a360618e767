// Package suites runs etcd's own tests/common and tests/e2e against quorate-etcd. README.md lists the exceptions.
package suites

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	. "quorate/tests/etcd/cluster"
)

// The proxy and the gateway are clients that share etcd's program. So the real ones run, against our members.
const launcher = `#!/bin/bash
case ${1:-} in grpc-proxy | gateway) exec %q "$@" ;; esac
exec -a etcd %q "$@"
`

// exceptions returns the patterns in the first column of the table in README.md. One with a slash names subtests.
func exceptions() (patterns []string) {
	for line := range strings.Lines(string(Must(os.ReadFile("README.md")))) {
		if strings.HasPrefix(line, "| `Test") {
			for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(strings.Split(line, " | ")[0], -1) {
				patterns = append(patterns, name[1])
			}
		}
	}
	return patterns
}

func names(suite string) []string {
	output := string(Must(exec.Command(Tool(suite+".test"), "-test.list=.").Output()))
	return regexp.MustCompile(`(?m)^Test\w+$`).FindAllString(output, -1)
}

func isException(name string) func(string) bool {
	return func(pattern string) bool { return Must(path.Match(pattern, name)) }
}

func moduleDir(module string) string {
	return strings.TrimSpace(string(Must(exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output())))
}

func programs(t *testing.T) string {
	dir := t.TempDir()
	Must(0, os.WriteFile(filepath.Join(dir, "etcd"), fmt.Appendf(nil, launcher, Tool("etcd"), Ours()), 0o700))
	for _, name := range []string{"etcdctl", "etcdutl"} {
		Must(0, os.Symlink(Tool(name), filepath.Join(dir, name)))
	}
	return dir
}

// run runs one test. The tests have fixed ports, and some listen on every address, so each gets its own network and processes.
func run(t *testing.T, suite, name, bin, fixtures string) string {
	dir := filepath.Join(t.TempDir(), "tests", suite)
	Must(0, os.MkdirAll(dir, 0o700))
	Must(0, os.Symlink(fixtures, filepath.Join(dir, "../fixtures")))
	Must(0, os.Symlink(os.Getenv("QUORATE_ETCD_SOURCE")+"/etcd.conf.yml.sample", filepath.Join(dir, "../../etcd.conf.yml.sample")))
	var skipped []string
	for _, pattern := range exceptions() {
		if strings.HasPrefix(pattern, name+"/") {
			skipped = append(skipped, strings.ReplaceAll(pattern, "*", ".*"))
		}
	}
	cmd := exec.Command("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child",
		"sh", "-c", `ip link set lo up && "$@"`, "sh", Tool(suite+".test"), "-test.v", "-test.timeout=10m",
		"-test.run=^"+name+"$", "-test.skip="+strings.Join(skipped, "|"), "-bin-dir="+bin)
	cmd.Dir = dir
	output, err := cmd.CombinedOutput()
	// Some tests do not wait for the server that they have stopped. In etcd's own runs, the next test gives it that time.
	if err != nil && !strings.Contains(string(output), "\nPASS\nUnexpected goroutines running after all test(s).") {
		t.Fatalf("%v\n%s", err, output[max(0, len(output)-20_000):])
	}
	return string(output)
}

func TestEachExceptionNamesATest(t *testing.T) {
	all := append(names("common"), names("e2e")...)
	for _, pattern := range exceptions() {
		test, _, _ := strings.Cut(pattern, "/")
		if !slices.ContainsFunc(all, func(name string) bool { return isException(name)(test) }) {
			t.Errorf("no test is named %s", pattern)
		}
	}
}

// These tests keep the cores busy and have deadlines, so each runs alone.
var needsTheMachine = regexp.MustCompile(`^TestWatchDelay|^TestCtlV3AuthFromKeyPerm|^TestCtlV3AuthCertCNWithWithConcurrent`)

func TestSuites(t *testing.T) {
	bin, fixtures := programs(t), filepath.Join(moduleDir("go.etcd.io/etcd/tests/v3"), "fixtures")
	for _, suite := range []string{"common", "e2e"} {
		var passed, subtests, excepted atomic.Int64
		all := names(suite)
		t.Run(suite, func(t *testing.T) {
			for _, name := range all {
				if slices.ContainsFunc(exceptions(), isException(name)) {
					excepted.Add(1)
					continue
				}
				t.Run(name, func(t *testing.T) {
					if !needsTheMachine.MatchString(name) {
						t.Parallel()
					}
					output := run(t, suite, name, bin, fixtures)
					if !strings.Contains(output, "\n--- PASS: "+name+" ") {
						t.Fatalf("the test has skipped itself, so it belongs among the exceptions:\n%s", output)
					}
					passed.Add(1)
					subtests.Add(int64(strings.Count(output, "    --- PASS: ")))
				})
			}
		})
		t.Logf("%s: %d of %d tests have passed, with %d subtests; %d are exceptions", suite, passed.Load(), len(all), subtests.Load(), excepted.Load())
	}
}
