//! Repeats an operation in one datacenter until its cost is known.
//!
//! The cost is the median of the samples. So it includes a garbage collection of Consul only if most samples have one, which
//! favors Consul.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use tests::eventually;

use super::datacenter::{Datacenter, Route};
use super::meter::Stopwatch;
use super::operation::{Expected, Kind, Operation, Step};
use super::report::{Cost, Size};
use super::step::{Answer, User};
use super::template::Scope;
use crate::table::Who;
use crate::usage::{peak_memory, reset_peak_memory};

/// The number of samples after the first, which warms up.
const SAMPLES: usize = 3;

/// No further sample is taken after the samples of a series have used this much CPU time.
const SERIES_CPU_MAX: Duration = Duration::from_millis(200);

/// The limit of CPU time for Consul at the usual size, on which no goal depends.
const MINOR_SERIES_CPU_MAX: Duration = Duration::from_millis(3);

/// No further sample is taken after this much elapsed time, which limits operations that mostly wait.
const SERIES_TIME_MAX: Duration = Duration::from_millis(600);

/// A sample repeats the operation until it has used about this much CPU time, or has taken [`SAMPLE_TIME`].
const SAMPLE_CPU: Duration = Duration::from_millis(4);
const SAMPLE_TIME: Duration = Duration::from_millis(100);

/// Maximum number of runs in a sample if each has objects of its own, which add to the size of the datacenter.
const RUNS_WITH_OBJECTS_MAX: usize = 10;

/// The time without activity after which the agents have finished a read.
const QUIET_AFTER_READ: Duration = Duration::from_millis(1);

/// The time without activity that ends a write. It is longer than a sync of the disk, which further work may follow.
const QUIET_AFTER_WRITE: Duration = Duration::from_millis(4);

/// The time without activity that ends a write to the agent's own services and checks. Our agent stores some of them 50 ms later.
const QUIET_AFTER_LOCAL_WRITE: Duration = Duration::from_millis(60);

/// The connections of a parallel fill.
const WRITERS: usize = 8;

/// The variable with the token of a row that names none.
const MANAGER: &str = "manager";

/// The samples of one operation in one datacenter.
pub(super) struct Series<'a> {
    datacenter: &'a mut Datacenter,
    operation: &'a Operation,
    route: Route,
    samples: Vec<Sample>,
}

#[derive(Default)]
struct Sample {
    runs: u32,
    cpu: Duration,
    elapsed: Duration,
    peak_memory_bytes: u64,
    answer_bytes: usize,
}

impl<'a> Series<'a> {
    pub(super) fn new(
        datacenter: &'a mut Datacenter,
        operation: &'a Operation,
        route: Route,
    ) -> Self {
        Self {
            datacenter,
            operation,
            route,
            samples: Vec::new(),
        }
    }

    pub(super) fn column(&self) -> (Who, Size) {
        (self.datacenter.who, self.datacenter.size)
    }

    pub(super) fn is_complete(&self) -> bool {
        if let Kind::Fill(_) | Kind::Setup = self.operation.kind {
            return !self.samples.is_empty();
        }
        let cpu: Duration = self.samples.iter().map(|sample| sample.cpu).sum();
        let elapsed: Duration = self.samples.iter().map(|sample| sample.elapsed).sum();
        let cpu_max = match self.column() {
            (Who::Consul, Size::Usual) => MINOR_SERIES_CPU_MAX,
            _ => SERIES_CPU_MAX,
        };
        self.samples.len() > SAMPLES || cpu > cpu_max || elapsed > SERIES_TIME_MAX
    }

    pub(super) fn take_sample(&mut self) -> Result<()> {
        let sample = match self.operation.kind {
            Kind::Lookup | Kind::Job => self.repeat(),
            Kind::Fill(count) => self.fill(count * self.datacenter.size.scale()),
            Kind::Setup => self.set_up(),
        };
        self.samples.push(sample?);
        Ok(())
    }

    /// The cost of one run, or of a whole fill.
    pub(super) fn cost(&self) -> Cost {
        // An expensive operation has few samples, and its first is as good as the others.
        let samples = &self.samples[self.samples.len().saturating_sub(SAMPLES)..];
        let mut millis: Vec<f64> = samples
            .iter()
            .map(|sample| sample.cpu.as_secs_f64() * 1e3 / f64::from(sample.runs))
            .collect();
        millis.sort_by(f64::total_cmp);
        let peaks = self.samples.iter().map(|sample| sample.peak_memory_bytes);
        Cost {
            // Of two samples, the lower one counts: noise only adds time.
            cpu_millis: millis[(millis.len() - 1) / 2],
            peak_memory_bytes: peaks.max().unwrap_or_default(),
            answer_bytes: samples[0].answer_bytes,
        }
    }

    fn repeat(&mut self) -> Result<Sample> {
        let numbers = self.datacenter.take_numbers(self.runs_of_next_sample());
        let operation = self.operation;
        let mut user = User::connect(self.datacenter, self.route)?;
        let mut scopes: Vec<Scope> = numbers.map(|n| self.datacenter.scope(n)).collect();

        // Also without such steps, this lets the agent accept the connection before the measurement.
        self.perform_unmeasured(&mut user, &operation.before, &mut scopes)?;
        let sample = self.measure(scopes.len(), || {
            let mut total = Answer::default();
            for scope in &mut scopes {
                let answer = self.perform(&mut user, scope)?;
                if !operation.after.is_empty() {
                    answer.store_in(scope);
                }
                total = Answer {
                    cpu: total.cpu + answer.cpu,
                    ..answer
                };
            }
            Ok(total)
        })?;
        if !operation.after.is_empty() {
            self.perform_unmeasured(&mut user, &operation.after, &mut scopes)?;
        }
        Ok(sample)
    }

    fn runs_of_next_sample(&self) -> usize {
        let Some(last) = self.samples.last() else {
            return 1;
        };
        let factor = SAMPLE_CPU
            .div_duration_f64(last.cpu)
            .min(SAMPLE_TIME.div_duration_f64(last.elapsed));
        let runs = (f64::from(last.runs) * factor).ceil() as usize;
        if self.operation.before.is_empty() && self.operation.after.is_empty() {
            runs
        } else {
            runs.min(RUNS_WITH_OBJECTS_MAX)
        }
    }

    fn fill(&mut self, count: usize) -> Result<Sample> {
        let mut first = self.datacenter.scope(0);
        let sample = self.measure(1, || {
            let mut user = User::connect(self.datacenter, self.route)?;
            let answer = self.perform(&mut user, &first)?;
            answer.store_in(&mut first);
            self.write_all(1..count)?;
            Ok(answer)
        })?;
        if let Some(variable) = self.operation.keep {
            let id = first.value("id")?;
            self.datacenter.variables.insert(variable, id);
        }
        Ok(sample)
    }

    fn write_all(&self, numbers: Range<usize>) -> Result<()> {
        let writers = if self.operation.is_parallel {
            WRITERS
        } else {
            1
        };
        let write = |offset| {
            let mut user = User::connect(self.datacenter, self.route)?;
            for number in numbers.clone().skip(offset).step_by(writers) {
                self.perform(&mut user, &self.datacenter.scope(number))?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..writers)
                .map(|offset| scope.spawn(move || write(offset)))
                .collect();
            let mut threads = threads.into_iter();
            threads.try_for_each(|thread| thread.join().expect("writers return their errors"))
        })
    }

    fn set_up(&self) -> Result<Sample> {
        let mut user = User::connect(self.datacenter, self.route)?;
        let scope = self.datacenter.scope(0);
        eventually(&self.operation.label(self.route), || {
            let answer = self.perform(&mut user, &scope);
            answer.map_err(|error| format!("{error:#}"))
        });
        Ok(Sample::default())
    }

    fn perform(&self, user: &mut User, scope: &Scope) -> Result<Answer> {
        let operation = self.operation;
        let token = operation.token.unwrap_or(MANAGER);
        user.perform(operation.step, scope, token, operation.expected)
    }

    /// Carries out the steps for each run, and waits until the agents are quiet.
    fn perform_unmeasured(
        &self,
        user: &mut User,
        steps: &[Step],
        scopes: &mut [Scope],
    ) -> Result<()> {
        for scope in scopes {
            for step in steps {
                let answer = user.perform(*step, scope, MANAGER, Expected::default());
                answer.with_context(|| format!("{step:?}"))?.store_in(scope);
            }
        }
        let meters = self.datacenter.meters(self.route);
        Stopwatch::start(meters).stop_when_quiet(quiet_period(steps));
        Ok(())
    }

    fn measure(&self, runs: usize, work: impl FnOnce() -> Result<Answer>) -> Result<Sample> {
        let meters = self.datacenter.meters(self.route);
        for meter in meters {
            reset_peak_memory(meter.pid);
        }

        let stopwatch = Stopwatch::start(meters);
        let begun = Instant::now();
        let answer = work()?;
        let elapsed = begun.elapsed();
        let cpu = stopwatch.stop_when_quiet(quiet_period(&[self.operation.step]));

        let memory: u64 = meters.iter().map(|meter| peak_memory(meter.pid)).sum();
        Ok(Sample {
            runs: u32::try_from(runs)?,
            cpu: cpu + answer.cpu,
            elapsed,
            peak_memory_bytes: memory + answer.peak_memory_bytes,
            answer_bytes: answer.body.len(),
        })
    }
}

fn quiet_period(steps: &[Step]) -> Duration {
    if steps.iter().all(|step| step.is_read()) {
        QUIET_AFTER_READ
    } else if steps.iter().any(|step| step.is_local_write()) {
        QUIET_AFTER_LOCAL_WRITE
    } else {
        QUIET_AFTER_WRITE
    }
}
