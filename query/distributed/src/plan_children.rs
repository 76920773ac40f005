//! The two methods by which DataFusion gives an operator new inputs.

/// Implements `replace_children` and `with_new_children` of an `ExecutionPlan` with a fixed number of inputs.
#[macro_export]
macro_rules! rebuild_with_inputs {
    (|$own:ident, [$($input:ident),*]| $rebuilt:expr) => {
        fn replace_children(
            self: Arc<Self>,
            children: Vec<Arc<dyn ExecutionPlan>>,
            _: datafusion::physical_plan::ReplaceChildrenOptions,
        ) -> datafusion::error::Result<Arc<dyn ExecutionPlan>> {
            let Ok([$($input),*]) = TryInto::<[Arc<dyn ExecutionPlan>; _]>::try_into(children) else {
                return datafusion::common::internal_err!("{} has other inputs", self.name());
            };
            let $own = self;
            Ok($rebuilt)
        }

        fn with_new_children(
            self: Arc<Self>,
            children: Vec<Arc<dyn ExecutionPlan>>,
        ) -> datafusion::error::Result<Arc<dyn ExecutionPlan>> {
            use datafusion::physical_plan::{ReplaceChildrenOptions, execution_plan};
            let mode = execution_plan::ChildrenPropertiesMode::Recompute;
            self.replace_children(children, ReplaceChildrenOptions::new(mode))
        }
    };
}
