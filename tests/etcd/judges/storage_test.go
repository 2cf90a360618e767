// Package judges runs the tests that the authors of Kubernetes and of etcd wrote.
package judges

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	. "quorate/tests/etcd/cluster"
)

func TestKubernetesStorage(t *testing.T) {
	cmd := exec.Command(Tool("storage.test"), "-test.v", "-test.timeout=30m")
	cmd.Env = append(os.Environ(), `STORE_COMMAND=exec "$QUORATE_ETCD" --data-dir "$DIR" --watch-progress-notify-interval "$PROGRESS" `+
		`--listen-client-urls "http://127.0.0.1:$PORT" --listen-peer-urls "http://127.0.0.1:$PEER_PORT"`)
	output, err := cmd.CombinedOutput()
	count := func(pattern string) int { return len(regexp.MustCompile("(?m)"+pattern).FindAll(output, -1)) }
	passed := count(`^--- PASS`)
	t.Logf("%d tests and %d subtests have passed, and %d were skipped", passed, count(`^ +--- PASS`), count(`^ *--- SKIP`))
	if err != nil || passed != 70 {
		t.Fatalf("%v\n%s", err, output)
	}
}
