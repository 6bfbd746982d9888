// Package ottlatest starts an Ottla broker for one test.
package ottlatest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"testing"
	"time"
)

// Start runs a broker until the test ends, and returns its bootstrap servers. Each setting is KEY=VALUE.
func Start(t testing.TB, settings ...string) string {
	t.Helper()
	return StartWithTopics(t, nil, settings...)
}

// StartWithTopics is like Start, and creates topics such as "audit" or "orders:3", which has three partitions.
func StartWithTopics(t testing.TB, topics []string, settings ...string) string {
	t.Helper()
	args := []string{"start", "--for-tests", "--ready-json", "--exit-with-parent"}
	for _, topic := range topics {
		args = append(args, "--topic="+topic)
	}
	for _, setting := range settings {
		args = append(args, "--set", setting)
	}
	cmd := exec.Command(cmp.Or(os.Getenv("OTTLA_BIN"), "ottla"), args...)
	var log bytes.Buffer
	cmd.Stderr = &log
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	// The broker stops when its standard input closes, which also happens if this process is killed.
	t.Cleanup(func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("ottla failed: %v", err)
		}
		if t.Failed() {
			t.Logf("ottla's log:\n%s", &log)
		}
	})

	timeout := time.AfterFunc(30*time.Second, func() { stdin.Close() })
	defer timeout.Stop()
	var ready struct {
		BootstrapServers string `json:"bootstrap_servers"`
	}
	if err := json.NewDecoder(stdout).Decode(&ready); err != nil {
		t.Fatalf("ottla did not start: %v", err)
	}
	return ready.BootstrapServers
}
