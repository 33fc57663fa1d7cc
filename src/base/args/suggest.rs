//! "Did you mean" suggestions for misspelt commands, flags and configuration keys.

/// The candidate closest to `word`, ignoring case, if no more than a third of it differs.
pub fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_ascii_lowercase();
    known
        .map(|candidate| (edit_distance(&word, &candidate.to_ascii_lowercase(), 1), candidate))
        .min_by_key(|(distance, _)| *distance)
        .filter(|(distance, candidate)| *distance <= candidate.len().max(3) / 3)
        .map(|(_, candidate)| candidate)
}

/// The commands that cobra suggests for `word`: those it is a prefix of, or within a Levenshtein
/// distance of 2.
pub fn commands<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    known.filter(|name| name.starts_with(word) || edit_distance(word, name, 2) <= 2).collect()
}

/// The edit distance of two words: 1 per insertion, deletion or substitution, and `swap_cost` per
/// swap of two adjacent characters. A `swap_cost` of 2 gives the Levenshtein distance.
fn edit_distance(from: &str, to: &str, swap_cost: usize) -> usize {
    let from: Vec<char> = from.chars().collect();
    let to: Vec<char> = to.chars().collect();
    let mut two_above: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=to.len()).collect();
    for (row, letter) in from.iter().enumerate() {
        let mut line = vec![row + 1];
        for (column, other) in to.iter().enumerate() {
            let mut least = (above[column] + usize::from(letter != other))
                .min(above[column + 1] + 1)
                .min(line[column] + 1);
            if row > 0 && column > 0 && from[row - 1] == *other && *letter == to[column - 1] {
                least = least.min(two_above[column - 1] + swap_cost);
            }
            line.push(least);
        }
        two_above = std::mem::replace(&mut above, line);
    }
    above.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_words_are_suggested() {
        assert_eq!(edit_distance("ge", "get", 2), 1);
        assert_eq!(edit_distance("", "get", 2), 3);
        assert_eq!((edit_distance("dle", "del", 2), edit_distance("dle", "del", 1)), (2, 1));
        let known = ["get", "put", "del", "endpoint", "elect"];
        assert_eq!(commands("e", known.into_iter()), ["get", "del", "endpoint", "elect"]);
        assert_eq!(nearest("EndPiont", known.into_iter()), Some("endpoint"));
        assert_eq!(nearest("watch", known.into_iter()), None);
    }
}
