//go:build !race

package cli_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/sextantdisk/sextant/integration/cluster"
)

// TestScripts runs testdata/script and, with the build tag system, testdata/script/system, whose
// scripts need other programs. It is left out of race builds, in which the hundreds of commands would
// start too slowly; make test-race builds only the daemons with the race detector.
//
// Beside the commands of testscript there are
//
//	daemon NAME [ARGS...]     start sextant (or cluster.BinaryEnv) in the background; its ready
//	                          line becomes variables NAME_listen, NAME_http, ... 127.0.0.1:0
//	                          becomes a port that no other test gets when the daemon has ended.
//	                          Without ARGS: start it once more
//	port NAME...              each becomes such an address, for daemons that are told of it before
//	kill-daemon NAME          as a power cut would
//	stop-daemon NAME          SIGTERM; it must end with status 0
//	status N COMMAND...       run it: its exit status must be exactly N
//	eventually REGEXP COMMAND...  run it until its output matches
//	[!] json PATH [VALUE]     the JSON of the last standard output has VALUE
//	                          at PATH, such as nodes.0.zone, volumes.len (length),
//	                          or, without VALUE, has something there
//
// $CERTS has folders with certificates: server and client, clients that are expired and revoked,
// foreign: a server and a client of another CA, and ending: a server whose certificate soon expires.
func TestScripts(t *testing.T) {
	certs := certificates(t)
	files, path := scripts(t)
	testscript.Run(t, testscript.Params{
		Files:               files,
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup: func(e *testscript.Env) error {
			binary, err := exec.LookPath("sextant")
			if err != nil {
				return err
			}
			if other := os.Getenv(cluster.BinaryEnv); other != "" {
				binary = other
			}
			e.Setenv("PATH", path)
			if race := os.Getenv("GORACE"); race != "" {
				e.Setenv("GORACE", race)
			}
			e.Setenv("CERTS", certs)
			e.Values[daemonsKey{}] = &daemons{binary: binary, dir: e.WorkDir, byName: map[string]*cluster.Daemon{}}
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"daemon":      startDaemon,
			"port":        keepPorts,
			"stop-daemon": stopDaemon,
			"kill-daemon": killDaemon,
			"status":      exitStatus,
			"eventually":  eventually,
			"json":        assertJSON,
		},
	})
}
