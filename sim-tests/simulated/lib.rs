//! The attribute `#[simulated::test]`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Runs an `async fn` as a test in the simulation, as `#[madsim::test]` does. That one compiles the
/// whole runtime again for each test. This one puts the future into a box, so all share it.
#[proc_macro_attribute]
pub fn test(_: TokenStream, function: TokenStream) -> TokenStream {
    let mut tokens = Vec::from_iter(function);
    let body = tokens.pop().expect("a function has a body");
    tokens.retain(|token| !matches!(token, TokenTree::Ident(word) if word.to_string() == "async"));
    let future = behind("async", [body]);
    let boxed = behind("Box::pin", [within(Delimiter::Parenthesis, future)]);
    let closure = behind(
        "|| -> std::pin::Pin<Box<dyn Future<Output = ()>>>",
        [within(Delimiter::Brace, boxed)],
    );
    let run = behind(
        "madsim::runtime::Builder::from_env().run",
        [within(Delimiter::Parenthesis, closure)],
    );
    tokens.push(within(Delimiter::Brace, run));
    behind("#[test]", tokens)
}

fn behind(code: &str, tokens: impl IntoIterator<Item = TokenTree>) -> TokenStream {
    let mut all: TokenStream = code.parse().expect("it is Rust");
    all.extend(tokens);
    all
}

fn within(delimiter: Delimiter, tokens: TokenStream) -> TokenTree {
    Group::new(delimiter, tokens).into()
}
