//! Operators after an operand that sqlparser does not have, or reads differently.

use sqlparser::{
    ast::{BinaryOperator, Expr, InTarget},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{
    COMPARISON, IS, OPERAND_END, OTHER_OPERATOR, PATTERN, POWER, is_word, operator_precedence,
    prefix::{is_query, parse_query},
};

/// Parses the operator after `left`. Returns `None` if sqlparser can do it.
pub(super) fn parse_infix(
    parser: &mut Parser<'_>,
    left: &Expr,
    precedence: u8,
) -> Option<Result<Expr, ParserError>> {
    let next = parser.peek_token_ref();
    let operand = || Box::new(left.clone());
    let keyword = match &next.token {
        &OPERAND_END => {
            parser.advance_token();
            return Some(Ok(left.clone()));
        }
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let is_negated = keyword == Keyword::NOT;
    if is_chained(left, precedence) {
        return Some(parser.expected_ref("another operator", next));
    }
    if is_word(&next.token, "isnull") {
        parser.advance_token();
        return Some(Ok(Expr::IsNull(operand())));
    }
    if keyword == Keyword::NOTNULL {
        parser.advance_token();
        return Some(Ok(Expr::IsNotNull(operand())));
    }
    if keyword == Keyword::COLLATE {
        parser.advance_token();
        let collation = parser.parse_object_name(false);
        return Some(collation.map(|collation| Expr::Collate { expr: operand(), collation }));
    }
    let operator = quantified_operator(parser, &next.token);
    if let Some((operator, length)) = operator {
        (0..length).for_each(|_| parser.advance_token());
        return Some(parse_quantified(parser, operand(), operator));
    }
    if is_word(&parser.peek_nth_token_ref(usize::from(is_negated)).token, "in") {
        (0..=usize::from(is_negated)).for_each(|_| parser.advance_token());
        return Some(parse_in(parser, operand(), is_negated));
    }
    None
}

/// Returns true if an operator would follow one of the same precedence, both of which compare, as in `a < b < c`.
fn is_chained(left: &Expr, precedence: u8) -> bool {
    let comparisons = [
        BinaryOperator::Eq,
        BinaryOperator::NotEq,
        BinaryOperator::Lt,
        BinaryOperator::LtEq,
        BinaryOperator::Gt,
        BinaryOperator::GtEq,
    ];
    let last = match left {
        Expr::BinaryOp { op, .. } if comparisons.contains(op) => COMPARISON,
        Expr::Like { .. } | Expr::ILike { .. } | Expr::SimilarTo { .. } | Expr::Between { .. } => {
            PATTERN
        }
        Expr::IsDistinctFrom(..) | Expr::IsNotDistinctFrom(..) => IS,
        _ => return false,
    };
    last == precedence
}

/// Parses the right side of IN.
fn parse_in(parser: &mut Parser<'_>, expr: Box<Expr>, negated: bool) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let target = if is_query(parser) {
        InTarget::Subquery(parse_query(parser)?)
    } else {
        let list = parser.parse_comma_separated(Parser::parse_expr)?;
        parser.expect_token(&Token::RParen)?;
        InTarget::List(list)
    };
    Ok(Expr::In { expr, target, negated, global: false })
}

/// Returns an operator before ANY or ALL with the number of its tokens.
fn quantified_operator(parser: &Parser<'_>, token: &Token) -> Option<(BinaryOperator, usize)> {
    let keyword = |at: usize| match &parser.peek_nth_token_ref(at).token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let (operator, length) = match (token, keyword(0), keyword(1)) {
        (Token::Word(_), Keyword::LIKE, _) => (BinaryOperator::PGLikeMatch, 1),
        (Token::Word(_), Keyword::ILIKE, _) => (BinaryOperator::PGILikeMatch, 1),
        (Token::Word(_), Keyword::NOT, Keyword::LIKE) => (BinaryOperator::PGNotLikeMatch, 2),
        (Token::Word(_), Keyword::NOT, Keyword::ILIKE) => (BinaryOperator::PGNotILikeMatch, 2),
        // `OPERATOR(pg_catalog.=)`
        (Token::Word(_), Keyword::OPERATOR, _) => {
            let tokens = (2..).map(|at| &parser.peek_nth_token_ref(at).token);
            let tokens = tokens.take_while(|token| !matches!(token, Token::RParen | Token::EOF));
            let parts: Vec<String> = tokens.map(Token::to_string).collect();
            let length = parts.len() + 3;
            let parts = parts.into_iter().filter(|part| part != ".").collect();
            (BinaryOperator::PGCustomBinaryOperator(parts), length)
        }
        (Token::Eq, ..) => (BinaryOperator::Eq, 1),
        (Token::Neq, ..) => (BinaryOperator::NotEq, 1),
        (Token::Lt, ..) => (BinaryOperator::Lt, 1),
        (Token::LtEq, ..) => (BinaryOperator::LtEq, 1),
        (Token::Gt, ..) => (BinaryOperator::Gt, 1),
        (Token::GtEq, ..) => (BinaryOperator::GtEq, 1),
        (token, ..) if matches!(operator_precedence(token), OTHER_OPERATOR..=POWER) => {
            (BinaryOperator::Custom(token.to_string()), 1)
        }
        _ => return None,
    };
    let is_quantified = matches!(keyword(length), Keyword::ANY | Keyword::ALL | Keyword::SOME);
    is_quantified.then_some((operator, length))
}

/// Parses ANY or ALL with what follows.
fn parse_quantified(
    parser: &mut Parser<'_>,
    left: Box<Expr>,
    compare_op: BinaryOperator,
) -> Result<Expr, ParserError> {
    let is_all = parser.parse_keyword(Keyword::ALL);
    let is_some = !is_all && parser.parse_keyword(Keyword::SOME);
    if !is_all && !is_some {
        parser.expect_keyword_is(Keyword::ANY)?;
    }
    parser.expect_token(&Token::LParen)?;
    let right = Box::new(match is_query(parser) {
        true => Expr::Subquery(parse_query(parser)?),
        false => {
            let array = parser.parse_expr()?;
            parser.expect_token(&Token::RParen)?;
            array
        }
    });
    Ok(match is_all {
        true => Expr::AllOp { left, compare_op, right },
        false => Expr::AnyOp { left, compare_op, right, is_some },
    })
}
