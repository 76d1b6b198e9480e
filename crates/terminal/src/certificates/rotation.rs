//! Replaces both CAs in three steps, so that every certificate in use is trusted at all times.

use std::fs;
use std::path::{Path, PathBuf};

use clap::ValueEnum;

use super::files::{Files, read};
use super::manifest::Rotation;
use super::{Ca, Directory};
use crate::{Failure, shell_word};

/// A step of a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Step {
    /// Create new CAs and append them to every CA bundle
    Add,
    /// Issue every certificate again, signed by the new CAs
    Reissue,
    /// Remove the old CAs from every CA bundle, and delete their keys
    Retire,
}

impl Directory {
    /// Runs a step, which must be the next one.
    pub fn rotate(&mut self, step: Step) -> Result<(), Failure> {
        let (next, word, state) = match self.manifest.rotation {
            Rotation::None => (Step::Add, "add", "no CA rotation is in progress"),
            Rotation::Added => (Step::Reissue, "reissue", "the new CAs have only been added"),
            Rotation::Reissued => (Step::Retire, "retire", "the certificates have been reissued"),
        };
        if step != next {
            let root = shell_word(&self.root.to_string_lossy());
            return Err(Failure::new(format!("this step is out of order: {state}"))
                .next_step(format!("the next one is: tidelog security rotate-ca {root} {word}")));
        }
        let (old, mut files) = (self.manifest.generation, Files::default());
        match step {
            Step::Add => self.add(&mut files)?,
            Step::Reissue => self.reissue(&mut files)?,
            Step::Retire => self.retire(&mut files)?,
        }
        self.add_manifest(&mut files)?;
        files.replace()?;
        if step == Step::Retire { self.delete_cas(old) } else { Ok(()) }
    }

    fn add(&mut self, files: &mut Files) -> Result<(), Failure> {
        let generation = self.manifest.generation + 1;
        for ca in [Ca::Clients, Ca::Brokers] {
            // An interrupted run may have put its new CA in some of the bundles already.
            let new = match self.load_ca(ca, generation) {
                Ok(_) => read(&self.ca_file(ca, generation, "pem"))?,
                Err(_) => self.create_ca(ca, generation, files)?.1,
            };
            for path in self.bundles(ca)? {
                let text = without(&read(&path)?, &new) + &new;
                files.public(path, text);
            }
        }
        self.manifest.rotation = Rotation::Added;
        Ok(())
    }

    fn reissue(&mut self, files: &mut Files) -> Result<(), Failure> {
        self.manifest.rotation = Rotation::Reissued;
        let signer = self.signer(None)?;
        // The operator deletes the directory of a broker that has left the cluster.
        for broker in self.manifest.brokers.iter().filter(|it| self.broker_dir(it.id).exists()) {
            self.sign_broker(broker, &signer, files)?;
        }
        for name in self.clients()? {
            self.sign_client(&name, &signer, files)?;
        }
        Ok(())
    }

    fn retire(&mut self, files: &mut Files) -> Result<(), Failure> {
        for ca in [Ca::Clients, Ca::Brokers] {
            let old = read(&self.ca_file(ca, self.manifest.generation, "pem"))?;
            let new = read(&self.ca_file(ca, self.manifest.generation + 1, "pem"))?;
            for path in self.bundles(ca)? {
                let text = without(&without(&read(&path)?, &old), &new) + &new;
                files.public(path, text);
            }
        }
        self.manifest.generation += 1;
        self.manifest.rotation = Rotation::None;
        Ok(())
    }

    fn delete_cas(&self, generation: u32) -> Result<(), Failure> {
        let files = |ca| ["key", "pem"].map(|extension| self.ca_file(ca, generation, extension));
        let paths = [Ca::Clients, Ca::Brokers].into_iter().flat_map(files);
        paths.filter(|path| path.exists()).try_for_each(|path| {
            fs::remove_file(&path)
                .map_err(|err| Failure::because(format!("cannot delete {}", path.display()), &err))
        })
    }

    /// Returns the existing bundles that hold `ca`.
    fn bundles(&self, ca: Ca) -> Result<Vec<PathBuf>, Failure> {
        let of_broker = |(id, _)| self.broker_dir(id).join(format!("{}.pem", ca.name()));
        let mut paths: Vec<PathBuf> = self.brokers().map(of_broker).collect();
        if matches!(ca, Ca::Clients) {
            paths.extend(self.clients()?.iter().map(|name| self.client_dir(name).join("ca.pem")));
        }
        paths.retain(|path| path.exists());
        Ok(paths)
    }

    fn clients(&self) -> Result<Vec<String>, Failure> {
        let dir = self.root.join("clients");
        let mut names = if dir.exists() { list(&dir)? } else { Vec::new() };
        names.retain(|name| self.client_dir(name).join("client.pem").exists());
        Ok(names)
    }
}

fn list(dir: &Path) -> Result<Vec<String>, Failure> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| entry.map(name)).collect())
        .map_err(|err| Failure::because(format!("cannot list {}", dir.display()), &err))
}

/// Removes a certificate from a bundle, however its lines are broken. Keeps the other CAs, which the
/// operator may have added.
fn without(bundle: &str, certificate: &str) -> String {
    let compact = |text: &str| text.split_whitespace().collect::<String>();
    let unwanted = compact(certificate);
    let blocks = bundle.split_inclusive("-----END CERTIFICATE-----").map(str::trim);
    let kept = blocks.filter(|block| !block.is_empty() && !compact(block).ends_with(&unwanted));
    kept.flat_map(|block| [block, "\n"]).collect()
}
