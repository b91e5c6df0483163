//! Collects the results of independent writes, so that one failure does not prevent the other writes.

use crate::Error;
use operator_plan::problem::Problem;

/// The collected results of several writes.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    problems: Vec<Problem>,
    error: Option<Error>,
}

impl Attempts {
    /// Records the result of one write.
    ///
    /// # Errors
    /// Returns the error immediately if it would affect all writes, such as a connection failure.
    pub(crate) fn note(&mut self, result: Result<(), Error>) -> Result<(), Error> {
        match result {
            Ok(()) => Ok(()),
            Err(Error::Impossible(problem)) => {
                self.problems.push(*problem);
                Ok(())
            }
            Err(error) if error.is_about_one_object() => {
                self.error.get_or_insert(error);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// The problems with objects that could not be applied so far.
    pub(crate) fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Returns the problems with objects that could not be applied.
    ///
    /// # Errors
    /// The first transient error, so that all writes are retried soon.
    pub(crate) fn finish(self) -> Result<Vec<Problem>, Error> {
        match self.error {
            Some(error) => Err(error),
            None => Ok(self.problems),
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;
    use operator_plan::problem::Blocks;

    fn impossible(object: &str) -> Error {
        let problem = Problem::refused(object.to_owned(), "no", Blocks::Nothing);
        Error::Impossible(Box::new(problem))
    }

    #[test]
    fn each_permanently_failed_write_is_returned_as_a_problem() {
        let mut attempts = Attempts::default();
        for result in [Err(impossible("a")), Ok(()), Err(impossible("b"))] {
            attempts.note(result).unwrap();
        }
        assert_eq!(attempts.problems().len(), 2);
        let found = attempts.finish().unwrap();
        let objects: Vec<_> = found.iter().map(|problem| &problem.object).collect();
        assert_eq!(objects, ["a", "b"]);
    }

    #[test]
    fn transient_error_is_returned_only_after_the_remaining_writes_were_attempted() {
        let conflict = Status::failure("the object has been modified", "Conflict").with_code(409);
        let conflict = Error::from(kube::Error::Api(conflict.boxed()));
        let mut attempts = Attempts::default();
        for result in [Err(conflict), Err(impossible("a")), Ok(())] {
            attempts.note(result).unwrap();
        }
        assert!(attempts.finish().unwrap_err().is_passing());
        let deposed = Attempts::default().note(Err(Error::Deposed));
        assert!(deposed.is_err(), "no other write would succeed either");
    }
}
