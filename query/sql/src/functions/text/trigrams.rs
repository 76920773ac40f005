//! Similarity of texts by their trigrams, as in `pg_trgm`.

use std::collections::BTreeSet;

use super::{
    super::Function, character_class::is_alphanumeric, letter_case::lower, text_array::TextArray,
};
use crate::Error;

/// Longest text. Its trigrams take up to 32 times as much memory.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Greatest number of extents that one call compares. It can be the square of a text's length, and nothing cancels a kernel.
const EXTENTS_MAX: usize = 50_000_000;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("similarity", |args| args.binary(similarity)),
    Function::new("word_similarity", |args| {
        args.binary(|wanted: &str, text: &str| extent_similarity(wanted, text, false))
    }),
    Function::new("strict_word_similarity", |args| {
        args.binary(|wanted: &str, text: &str| extent_similarity(wanted, text, true))
    }),
    Function::new("show_trgm", |args| {
        args.unary(|text: &str| {
            let distinct = BTreeSet::from_iter(split_trigrams(text)?).into_iter();
            Ok(TextArray(distinct.map(|own| Some(String::from_iter(own).into())).collect()))
        })
    }),
];

/// Three characters of a word in lower case that has two blanks before it and one behind it.
type Trigram = [char; 3];

fn split_trigrams(text: &str) -> Result<Vec<Trigram>, Error> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::of(
            "54000",
            format_args!("a text for trigrams can have at most {TEXT_BYTES_MAX} bytes"),
        ));
    }
    let mut trigrams = Vec::new();
    for word in text.split(|own| !is_alphanumeric(own)).filter(|word| !word.is_empty()) {
        let mut trigram = [' '; 3];
        for next in lower(word).chars().chain([' ']) {
            trigram = [trigram[1], trigram[2], next];
            trigrams.push(trigram);
        }
    }
    Ok(trigrams)
}

fn similarity(left: &str, right: &str) -> Result<f32, Error> {
    let left = BTreeSet::from_iter(split_trigrams(left)?);
    let right = BTreeSet::from_iter(split_trigrams(right)?);
    let shared = left.intersection(&right).count();
    Ok(shared as f32 / (left.len() + right.len() - shared).max(1) as f32)
}

/// Returns the greatest similarity of `wanted` to an extent of a text. As in PostgreSQL, the best extent for one end begins
/// no earlier than that for the end before it.
fn extent_similarity(wanted: &str, text: &str, whole_words: bool) -> Result<f32, Error> {
    let wanted = BTreeSet::from_iter(split_trigrams(wanted)?);
    // The trigrams since the last best start. Only the last occurrence of each has a flag, which is true if it is wanted.
    let mut extent: Vec<(Trigram, Option<bool>)> = Vec::new();
    let mut greatest = 0.0_f32;
    let mut compared = 0;
    for trigram in split_trigrams(text)? {
        let is_wanted = wanted.contains(&trigram);
        if extent.is_empty() && !is_wanted && !whole_words {
            continue;
        }
        compared += extent.len();
        if compared > EXTENTS_MAX {
            return Err(Error::of("54000", "text is too long for a search of similar words"));
        }
        if let Some((_, flag)) = extent.iter_mut().rfind(|(own, _)| *own == trigram) {
            *flag = None;
        }
        extent.push((trigram, Some(is_wanted)));
        let can_end = if whole_words { trigram[2] == ' ' } else { is_wanted };
        if can_end {
            let (start, similarity) = find_best_start(&extent, wanted.len(), whole_words);
            extent.drain(..start);
            greatest = greatest.max(similarity);
        }
    }
    Ok(greatest)
}

/// Returns the start and the similarity of the longest of the most similar suffixes.
fn find_best_start(
    extent: &[(Trigram, Option<bool>)],
    wanted: usize,
    whole_words: bool,
) -> (usize, f32) {
    let mut best = (0, 0.0);
    let mut shared = 0;
    let mut united = wanted;
    for (start, (trigram, flag)) in extent.iter().enumerate().rev() {
        shared += usize::from(*flag == Some(true));
        united += usize::from(*flag == Some(false));
        let similarity = shared as f32 / united as f32;
        if (!whole_words || trigram[1] == ' ') && similarity >= best.1 {
            best = (start, similarity);
        }
    }
    best
}
