//! The places at which a source file can be changed mechanically, and the text that has such
//! changes behind a switch. No change adds a line, so the compiler's lines are those of the tree.

use std::cmp::Reverse;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Stmt};

/// The variable with the number of the mutant that is on.
pub(super) const CHOSEN: &str = "HOLDFAST_GRADE";
/// The variable with a file, to which a process adds a line with the number of a site and its hits,
/// whenever those reach a power of two.
pub(super) const REACHED: &str = "HOLDFAST_REACHED";

/// A change at one place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) file: String,
    pub(super) line: usize,
    /// The lines of its function.
    pub(super) function: RangeInclusive<usize>,
    bytes: Range<usize>,
    change: Change,
    text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    Skip,
    /// An operand of `&&` counts as true, or one of `||` as false.
    Ignore(bool),
    /// `<` and `<=`, or `>` and `>=`, change places. The range is that of the operator.
    OffByOne(Range<usize>),
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let change = match self.change {
            Change::Skip => "skips",
            Change::Ignore(_) => "ignores",
            Change::OffByOne(_) => "is off by one in",
        };
        write!(f, "{}:{} {change} `{}`", self.file, self.line, self.text)
    }
}

/// All sites of a file, outside its tests and constants. Errors: it is not Rust.
pub(super) fn of(file: &str, text: &str) -> Result<Vec<Site>, String> {
    let mut finder = Finder {
        file,
        text,
        function: None,
        sites: Vec::new(),
    };
    finder.visit_file(&syn::parse_file(text).map_err(|e| format!("{file}: {e}"))?);
    Ok(finder.sites)
}

struct Finder<'a> {
    file: &'a str,
    text: &'a str,
    function: Option<RangeInclusive<usize>>,
    sites: Vec<Site>,
}

impl Finder<'_> {
    fn add(&mut self, node: &impl Spanned, change: Change) {
        let Some(function) = self.function.clone() else {
            return;
        };
        let bytes = node.span().byte_range();
        let words = Vec::from_iter(self.text[bytes.clone()].split_whitespace());
        self.sites.push(Site {
            file: self.file.into(),
            line: node.span().start().line,
            function,
            bytes,
            change,
            text: words.join(" ").chars().take(80).collect(),
        });
    }

    fn function(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let lines = signature.span().start().line..=body.span().end().line;
        let inner = signature.constness.is_none().then_some(lines);
        let outer = std::mem::replace(&mut self.function, inner);
        self.visit_block(body);
        self.function = outer;
    }

    /// An operand that binds names cannot be left out, and a longer chain has operands of its own.
    fn operand(&mut self, operand: &Expr, is_and: bool) {
        let is_chain = matches!(operand, Expr::Binary(chain) if logic(&chain.op) == Some(is_and));
        if !is_chain && !matches!(operand, Expr::Let(_)) {
            self.add(operand, Change::Ignore(is_and));
        }
    }
}

/// True for `&&`, false for `||`.
fn logic(operator: &BinOp) -> Option<bool> {
    match operator {
        BinOp::And(_) => Some(true),
        BinOp::Or(_) => Some(false),
        _ => None,
    }
}

/// Whether a statement is there for its effect alone.
fn has_only_effect(statement: &Stmt, is_last: bool) -> bool {
    match statement {
        Stmt::Local(local) => matches!(local.pat, syn::Pat::Wild(_)),
        Stmt::Expr(Expr::Return(_) | Expr::Break(_) | Expr::Continue(_), _) => false,
        Stmt::Expr(Expr::ForLoop(_) | Expr::While(_), _) => true,
        Stmt::Expr(Expr::If(choice), _) if choice.else_branch.is_none() => true,
        Stmt::Expr(_, semicolon) => semicolon.is_some() || !is_last,
        Stmt::Item(_) | Stmt::Macro(_) => false,
    }
}

fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    let of_tests =
        |list: &syn::MetaList| list.path.is_ident("cfg") && list.tokens.to_string() == "test";
    (attributes.iter()).any(|one| one.meta.require_list().is_ok_and(of_tests))
}

impl<'a> Visit<'a> for Finder<'_> {
    fn visit_item(&mut self, item: &'a syn::Item) {
        match item {
            syn::Item::Fn(it) if !is_for_tests(&it.attrs) => self.function(&it.sig, &it.block),
            syn::Item::Mod(it) if !is_for_tests(&it.attrs) => visit::visit_item_mod(self, it),
            syn::Item::Impl(it) if !is_for_tests(&it.attrs) => visit::visit_item_impl(self, it),
            syn::Item::Trait(it) => visit::visit_item_trait(self, it),
            _ => {}
        }
    }

    fn visit_impl_item_fn(&mut self, it: &'a syn::ImplItemFn) {
        if !is_for_tests(&it.attrs) {
            self.function(&it.sig, &it.block);
        }
    }

    fn visit_trait_item_fn(&mut self, it: &'a syn::TraitItemFn) {
        if let Some(body) = &it.default {
            self.function(&it.sig, body);
        }
    }

    fn visit_block(&mut self, block: &'a syn::Block) {
        for (statement, count) in block.stmts.iter().zip(1..) {
            if has_only_effect(statement, count == block.stmts.len()) {
                self.add(statement, Change::Skip);
            }
        }
        visit::visit_block(self, block);
    }

    fn visit_expr_binary(&mut self, it: &'a syn::ExprBinary) {
        if let Some(is_and) = logic(&it.op) {
            self.operand(&it.left, is_and);
            self.operand(&it.right, is_and);
        } else if let BinOp::Lt(_) | BinOp::Le(_) | BinOp::Gt(_) | BinOp::Ge(_) = it.op {
            self.add(it, Change::OffByOne(it.op.span().byte_range()));
        }
        visit::visit_expr_binary(self, it);
    }
}

/// The text of a file with these of its sites behind the switch, each under its number.
pub(super) fn switched<'a>(text: &str, sites: impl Iterator<Item = (usize, &'a Site)>) -> String {
    // Outer sites first, so that each closes after those within it.
    let mut sites = Vec::from_iter(sites);
    sites.sort_by_key(|(_, site)| {
        let is_inner = matches!(site.change, Change::OffByOne(_));
        (site.bytes.start, Reverse(site.bytes.end), is_inner)
    });
    let mut edits = Vec::new();
    for ((number, site), depth) in sites.into_iter().zip(1i64..) {
        let on = format!("crate::grade_switch::on({number})");
        let (before, after) = match &site.change {
            Change::Skip => (format!("if !{on} {{ "), " }"),
            Change::Ignore(true) => (format!("({on} || "), ")"),
            Change::Ignore(false) => (format!("(!{on} && "), ")"),
            Change::OffByOne(operator) => {
                edits.push((operator.clone(), 0, "), &(".into()));
                let sign = &text[operator.clone()];
                let (is_less, or_equal) = (sign.starts_with('<'), sign.ends_with('='));
                let call = "crate::grade_switch::compare";
                (format!("{call}({is_less}, {or_equal} != {on}, &("), "))")
            }
        };
        let Range { start, end } = site.bytes;
        edits.extend([
            (start..start, depth, before),
            (end..end, -depth, after.into()),
        ]);
    }
    edits.sort_by_key(|(place, order, _)| (place.start, *order));
    let mut text = text.to_owned();
    for (place, _, new) in edits.into_iter().rev() {
        text.replace_range(place, &new);
    }
    text
}

/// The root of a crate, with the switch for numbers below `count`.
pub(super) fn with_switch(root: &str, count: usize) -> String {
    format!(
        r#"#![allow(warnings)] {root}
pub(crate) mod grade_switch {{
    use std::sync::atomic::{{AtomicU64, Ordering::Relaxed}};
    static HITS: [AtomicU64; {count}] = [const {{ AtomicU64::new(0) }}; {count}];
    static CHOSEN: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    pub(crate) fn on(number: usize) -> bool {{
        let hits = HITS[number].fetch_add(1, Relaxed) + 1;
        if hits.is_power_of_two() && let Ok(path) = std::env::var("{REACHED}") {{
            let mut file = std::fs::File::options().append(true).create(true).open(path).unwrap();
            std::io::Write::write_all(&mut file, format!("{{number}} {{hits}}\n").as_bytes()).unwrap();
        }}
        *CHOSEN.get_or_init(|| std::env::var("{CHOSEN}").ok()?.parse().ok()) == Some(number)
    }}
    pub(crate) fn compare<A: PartialOrd<B> + ?Sized, B: ?Sized>(less: bool, or_equal: bool, a: &A, b: &B) -> bool {{
        match (less, or_equal) {{
            (true, false) => *a < *b,
            (true, true) => *a <= *b,
            (false, false) => *a > *b,
            (false, true) => *a >= *b,
        }}
    }}
}}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "
const fn fixed(n: u8) -> bool { n < 3 }
fn f(a: u8) -> u8 {
    if a>=2 && let Some(b) = g() && (b || h()) { return 1; }
    a
}
#[cfg(test)]
mod tests { fn t() { u(); } }
";

    #[test]
    fn the_sites_are_statements_operands_and_comparisons_of_the_product() {
        let sites = Vec::from_iter(of("x.rs", TEXT).unwrap().iter().map(Site::to_string));
        let expected = [
            "skips `if a>=2 && let Some(b) = g() && (b || h()) { return 1; }`",
            "ignores `(b || h())`",
            "ignores `a>=2`",
            "is off by one in `a>=2`",
            "ignores `b`",
            "ignores `h()`",
        ];
        assert_eq!(sites, expected.map(|site| format!("x.rs:4 {site}")));
    }

    #[test]
    fn sites_nest_and_keep_their_lines() {
        let text = switched(TEXT, of("x.rs", TEXT).unwrap().iter().enumerate());
        let line = text
            .lines()
            .nth(3)
            .unwrap()
            .replace("crate::grade_switch::", "");
        let expected = "if !on(0) { if (on(2) || compare(false, true != on(3), &(a), &(2))) \
            && let Some(b) = g() && (on(1) || ((!on(4) && b) || (!on(5) && h()))) { return 1; } }";
        assert_eq!(line.trim(), expected);
        assert_eq!(text.lines().count(), TEXT.lines().count());
        syn::parse_file(&with_switch(&text, 6)).unwrap();
    }
}
