use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A tmpfs of a given size, mounted on a directory. Needs root: see [`crate::as_root`]. It is unmounted when dropped.
pub struct SmallDisk {
    folder: PathBuf,
}

impl SmallDisk {
    /// Creates `folder` and mounts a file system of `mebibytes` MiB on it.
    ///
    /// # Panics
    /// If it cannot be mounted.
    pub fn mount(folder: &Path, mebibytes: u32) -> Self {
        fs::create_dir_all(folder).expect("a writable directory");
        let disk = Self {
            folder: folder.to_owned(),
        };
        mount(&["-t", "tmpfs", "-o", &size(mebibytes), "tmpfs"], folder);
        disk
    }

    /// Fills the disk with one file.
    ///
    /// # Panics
    /// When the file cannot be written for another reason.
    pub fn fill(&self) {
        let mut file = fs::File::create(self.ballast()).expect("a file can be made");
        // The small steps fill the last pages, so that nothing else fits.
        for step in [1 << 20, 4096] {
            let zeros = vec![0; step];
            loop {
                match file.write_all(&zeros) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => panic!("cannot fill the disk: {error}"),
                }
            }
        }
    }

    /// Removes the file that [`SmallDisk::fill`] wrote.
    ///
    /// # Panics
    /// If the disk was not filled.
    pub fn free_space(&self) {
        fs::remove_file(self.ballast()).expect("the disk was filled");
    }

    fn ballast(&self) -> PathBuf {
        self.folder.join("ballast")
    }

    /// Resizes the file system and keeps its files.
    ///
    /// # Panics
    /// If it cannot be remounted.
    pub fn resize(&self, mebibytes: u32) {
        self.remount(&size(mebibytes));
    }

    /// Sets the inode limit of the file system.
    ///
    /// # Panics
    /// If it cannot be remounted.
    pub fn set_inodes(&self, count: u32) {
        self.remount(&format!("nr_inodes={count}"));
    }

    fn remount(&self, option: &str) {
        let options = format!("remount,{option}");
        // Ignore the current options: in a user namespace, they include an owner that cannot be passed to `mount` again.
        mount(&["--options-mode=ignore", "-o", &options], &self.folder);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // `-l` because a process that was just killed may still use it. A failure here cannot be handled.
        let _ = Command::new("umount").arg("-l").arg(&self.folder).status();
    }
}

fn size(mebibytes: u32) -> String {
    format!("size={mebibytes}m")
}

fn mount(arguments: &[&str], folder: &Path) {
    let output = Command::new("mount").args(arguments).arg(folder).output();
    let output = output.unwrap_or_else(|e| panic!("cannot run mount: {e}"));
    assert!(
        output.status.success(),
        "cannot mount a small disk (this test needs root): {}",
        String::from_utf8_lossy(&output.stderr)
    );
}
