//! Kernels over the floats of one series. Data nodes and the local evaluator run the same ones.
#![expect(clippy::indexing_slicing, reason = "windows lie within arrays of checked, equal length")]

pub(crate) mod accumulator;
mod partial;
pub(crate) mod window;

use serde::{Deserialize, Serialize};

pub use self::partial::StepPartial;
use self::{
    accumulator::MergeableAggregate,
    window::{WindowFunction, WindowKernel},
};
use crate::{
    Result, bad_data,
    time::{STEPS_MAX, StepWindows},
};

/// Windows in which a program may visit one sample. Nothing cancels a program, so its work must stay linear.
const OVERLAP_MAX: i64 = 256;

/// A selector, an optional range function and an optional partial aggregate, for one series of floats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeriesProgram {
    pub(crate) kernel: WindowKernel,
    /// The function's scalar argument. JSON has no NaN, and its readers may round floats.
    pub(crate) parameter_bits: u64,
    pub(crate) aggregate: Option<MergeableAggregate>,
}

impl SeriesProgram {
    /// Computes all steps from all samples of a series, which ascend strictly in time.
    pub fn run(&self, times: &[i64], values: &[f64], is_delta: bool) -> Result<StepPartial> {
        self.check()?;
        let parameter = |_| f64::from_bits(self.parameter_bits);
        let steps = self.kernel.run(times, values, is_delta, &parameter, &|_| Ok(()))?;
        Ok(StepPartial::new(self.aggregate, steps))
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.kernel.windows.check()?;
        let StepWindows { steps, range_ms, is_pinned, .. } = self.kernel.windows;
        let overlap = match self.kernel.function {
            function if function.is_linear() => 1,
            WindowFunction::PredictLinear if is_pinned => steps.count as i64,
            _ if is_pinned => 1,
            _ => (range_ms / steps.step_ms).min(steps.count as i64),
        };
        if steps.count > STEPS_MAX || overlap > OVERLAP_MAX {
            return bad_data(format!(
                "the program exceeds {STEPS_MAX} steps or {OVERLAP_MAX} overlapping windows"
            ));
        }
        Ok(())
    }
}
