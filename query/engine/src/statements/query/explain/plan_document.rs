//! The output of EXPLAIN as JSON or XML, from which tools draw a plan.

use std::iter::Peekable;

use serde_json::{Map, Value, json};

/// A plan with the times of its steps.
pub(super) struct PlanDocument(Map<String, Value>);

impl PlanDocument {
    /// Takes the root of a plan. `times` are names with milliseconds.
    pub(super) fn new(root: Value, times: &[(&str, f64)]) -> Self {
        let plan = std::iter::once(("Plan".to_owned(), root));
        Self(
            plan.chain(times.iter().map(|(name, millis)| ((*name).to_owned(), json!(millis))))
                .collect(),
        )
    }

    pub(super) fn into_json(self) -> String {
        format!("{:#}", Value::Array(vec![self.0.into()]))
    }

    pub(super) fn into_xml(self) -> String {
        let query = xml_element("Query", &self.0.into(), "  ");
        format!("<explain xmlns=\"http://www.postgresql.org/2009/explain\">\n{query}</explain>")
    }
}

/// Makes a node of each indented line, and returns the root.
pub(super) fn read_root(lines: &[String]) -> Value {
    read_nodes(&mut lines.iter().peekable(), 0).pop().expect("a plan has a line")
}

/// Takes the lines that have at least this indentation.
fn read_nodes<'a>(
    lines: &mut Peekable<impl Iterator<Item = &'a String>>,
    least: usize,
) -> Vec<Value> {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let mut nodes = Vec::new();
    while let Some(line) = lines.next_if(|line| indentation(line) >= least) {
        let text = line.trim();
        let (kind, details) = text.split_once([':', '=', ' ', ',']).unwrap_or((text, ""));
        let mut node = Map::from_iter([
            ("Node Type".into(), kind.into()),
            ("Details".into(), details.trim().into()),
        ]);
        let inputs = read_nodes(lines, indentation(line) + 1);
        if !inputs.is_empty() {
            node.insert("Plans".into(), inputs.into());
        }
        nodes.push(node.into());
    }
    nodes
}

fn xml_element(name: &str, value: &Value, indentation: &str) -> String {
    let inner = format!("{indentation}  ");
    let nested = |elements: String| format!("\n{elements}{indentation}");
    let content = match value {
        Value::Object(fields) => {
            nested(fields.iter().map(|(name, field)| xml_element(name, field, &inner)).collect())
        }
        Value::Array(items) => {
            let tag = if name == "Plans" { "Plan" } else { "Item" };
            nested(items.iter().map(|item| xml_element(tag, item, &inner)).collect())
        }
        Value::String(text) => text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        other => other.to_string(),
    };
    let tag = name.replace(' ', "-");
    format!("{indentation}<{tag}>{content}</{tag}>\n")
}
