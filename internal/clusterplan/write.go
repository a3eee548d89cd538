package clusterplan

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/sextantdisk/sextant/internal/atomicfile"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/ca"
	"github.com/sextantdisk/sextant/internal/sliceutil"
)

// Entries of the output directory. It also has a directory for each machine, with its scriptFile.
const (
	planFile        = "plan.json"
	envFile         = "admin.env"
	credentialsFile = "backup-credentials"
	caDir           = "ca"
	certsDir        = "certs"
	prometheusDir   = "prometheus"
	scriptFile      = "enable.sh"
)

var adminName = certs.Name{Role: certs.Admin, ID: "operator"}

func certDir(dir string, name certs.Name) string { return filepath.Join(dir, certsDir, name.String()) }

// AdminCerts returns the operator's certificate directory within the output directory dir.
func AdminCerts(dir string) string { return certDir(dir, adminName) }

// EnvFile returns the file in dir that sets up a shell for the cluster.
func EnvFile(dir string) string { return filepath.Join(dir, envFile) }

// Result describes what Write did.
type Result struct {
	Plan     *Plan
	Changed  []string     // the files that were written or deleted, relative to the output directory
	Signed   []certs.Name // the certificates that were issued or renewed
	Warnings []string
}

// MachineChanged reports whether the named machine has new files to install.
func (r *Result) MachineChanged(name string) bool {
	return slices.Contains(r.Changed, filepath.Join(name, scriptFile))
}

// Load reads the plan in an output directory. Error kinds: NotFound, Invalid.
func Load(dir string) (*Plan, error) {
	name := filepath.Join(dir, planFile)
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, block.Errorf(block.NotFound, "%s has no plan: give the directory that 'sextant cluster plan' wrote", dir)
	} else if err != nil {
		return nil, err
	}
	p := &Plan{}
	err = json.Unmarshal(text, p)
	if p.Format > planFormat {
		return nil, invalidf("%s was written by a newer version of Sextant: use that version", name)
	}
	if err != nil || p.ID == "" || slices.ContainsFunc(p.Files, func(f string) bool { return !filepath.IsLocal(f) }) {
		return nil, invalidf("%s is damaged: restore it from a backup", name)
	}
	return p, nil
}

// Write creates or updates the output directory dir. credentials is the content of the file that
// s.BackupCredentials names. After a failure, Write can be called again.
func Write(dir string, s *Spec, credentials []byte, now time.Time) (*Result, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, block.Errorf(block.Held, "another command is writing %s: wait for it to finish", dir)
	}
	old, err := Load(dir)
	if errors.Is(err, block.NotFound) {
		old, err = &Plan{}, checkUnused(dir)
	}
	if err != nil {
		return nil, err
	}
	p, err := newPlan(s, old)
	if err != nil {
		return nil, err
	}
	authority, err := openCA(filepath.Join(dir, caDir), old.ID == "", now)
	if err != nil {
		return nil, err
	}
	r := &Result{Plan: p, Warnings: slices.Concat(s.warnings(), p.warnings(s, old), p.formerHypervisors(old))}
	if err := r.signCertificates(dir, authority, s.Clients); err != nil {
		return nil, err
	}
	files, err := renderer{spec: s, plan: p, dir: dir, credentials: string(credentials)}.files()
	if err != nil {
		return nil, err
	}
	return r, r.replaceFiles(dir, old.Files, files)
}

// checkUnused checks that a directory without a plan has nothing that Write could overwrite.
func checkUnused(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains([]string{caDir, certsDir, planFile + ".new", "lost+found"}, e.Name()) {
			return invalidf("%s contains %s but no %s: use an empty directory, or restore that file", dir, e.Name(), planFile)
		}
	}
	return err
}

func openCA(dir string, mayCreate bool, now time.Time) (*ca.Authority, error) {
	a, err := ca.Open(dir, now)
	switch {
	case !errors.Is(err, block.NotFound):
		return a, err
	case mayCreate:
		return ca.Create(dir, now)
	}
	return nil, block.Errorf(block.NotFound, "the CA in %s is missing, and the cluster would not trust a new one: restore it from a backup", dir)
}

func (r *Result) signCertificates(dir string, authority *ca.Authority, clients []string) error {
	names, hosts := []certs.Name{adminName}, map[certs.Name][]string{}
	for _, id := range clients {
		names = append(names, certs.Name{Role: certs.Client, ID: id})
	}
	for _, m := range r.Plan.Machines {
		if m.Hypervisor {
			names = append(names, m.hookCertName())
		}
	}
	for _, d := range r.Plan.Daemons {
		names = append(names, d.certName())
		if m, _ := r.Plan.Machine(d.Machine); d.Kind == Gateway || d.Kind == Console {
			hosts[d.certName()] = sliceutil.Filter(slices.Concat(m.Aliases, []string{m.Name, m.Address}), func(h string) bool { return ca.CheckHost(h) == nil })
		}
	}
	for _, name := range names {
		signed, err := authority.Ensure(filepath.Join(dir, certsDir), name, hosts[name])
		if err != nil {
			return err
		}
		if signed {
			r.Signed = append(r.Signed, name)
		}
	}
	return nil
}

// replaceFiles deletes the old files that are no longer generated, saves the plan, and writes the files
// that differ. In this order, an interrupted run leaves no file that the saved plan does not list.
func (r *Result) replaceFiles(dir string, old []string, files []file) error {
	r.Plan.Files = sliceutil.Map(files, func(f file) string { return f.Path })
	for _, name := range old {
		if slices.Contains(r.Plan.Files, name) {
			continue
		}
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		r.Changed = append(r.Changed, name)
		for parent := filepath.Dir(name); parent != "."; parent = filepath.Dir(parent) {
			_ = syscall.Rmdir(filepath.Join(dir, parent)) // fails unless it is empty
		}
	}
	saved, err := json.MarshalIndent(r.Plan, "", "  ")
	if err != nil {
		return err
	}
	for _, f := range append([]file{{Path: planFile, Text: string(saved) + "\n", Mode: 0o644}}, files...) {
		name := filepath.Join(dir, f.Path)
		if text, err := os.ReadFile(name); err == nil && string(text) == f.Text {
			continue
		}
		if err := f.writeTo(name); err != nil {
			return err
		}
		r.Changed = append(r.Changed, f.Path)
	}
	return nil
}

// writeTo replaces the named file atomically.
func (f file) writeTo(name string) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return atomicfile.Replace(name, []byte(f.Text), f.Mode)
}
