//! Budgets for sizes on amd64. They tell contributors that the program has grown, and never keep a user from getting packages.

pub(super) struct Budget {
    subject: &'static str,
    megabytes_max: f64,
}

/// About 10% above the size of the packaged program in `docs/development/performance.md`. Build time grows with it, but is too noisy to check.
pub(super) const MACHINE_CODE: Budget = Budget { subject: "the program's machine code", megabytes_max: 42.0 };
pub(super) const TARBALL: Budget = Budget { subject: "the tarball", megabytes_max: 15.0 };

impl Budget {
    /// Returns a warning if the size exceeds the budget.
    pub(super) fn warning(&self, megabytes: f64) -> Option<String> {
        let Self { subject, megabytes_max } = self;
        (megabytes > *megabytes_max).then(|| {
            format!(
                "{subject} has {megabytes:.2} MB, and its budget is {megabytes_max} MB. The files are complete; \
                 contributors should read \"Size budgets\" in xtask/README.md"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_size_above_the_budget_causes_a_warning() {
        assert_eq!(MACHINE_CODE.warning(42.0), None);
        assert_eq!(TARBALL.warning(15.0), None);

        let code = MACHINE_CODE.warning(50.5).unwrap();
        assert!(code.contains("machine code has 50.50 MB, and its budget is 42 MB"), "{code}");
        let tarball = TARBALL.warning(15.04).unwrap();
        assert!(tarball.contains("tarball has 15.04 MB, and its budget is 15 MB"), "{tarball}");
    }
}
