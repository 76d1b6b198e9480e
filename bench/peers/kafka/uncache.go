package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// POSIX_FADV_DONTNEED.
const dontNeed = 4

// uncache drops the segments of the brokers in a folder from the page cache.
func uncache(folder string) error {
	syscall.Sync()
	segments, err := filepath.Glob(filepath.Join(folder, "broker*", "*", "*.log"))
	if err != nil || len(segments) == 0 {
		return errors.Join(err, errors.New("no segments found in "+folder))
	}
	for _, segment := range segments {
		// The brokers keep running, and may delete files.
		if err := uncacheFile(segment); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func uncacheFile(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, _, errno := syscall.Syscall6(syscall.SYS_FADVISE64, file.Fd(), 0, 0, dontNeed, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
