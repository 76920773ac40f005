//! Beginnings of expressions: literals, names, calls, signs and parentheses.

use sqlparser::{
    ast::{
        CastKind, DataType, Expr, Function, FunctionArguments, Ident, Interval, ObjectName, Query,
        TypedString, UnaryOperator, Value,
    },
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Span, Token, TokenWithSpan, Word},
};

use super::{
    NOT, OTHER_OPERATOR, PATTERN, SIGN, function, is_name_of_function, is_reserved, is_word,
};
use crate::parser::syntax::lexer::QUERIES;

/// Fields of an interval after its text.
const FIELDS: [Keyword; 6] =
    [Keyword::YEAR, Keyword::MONTH, Keyword::DAY, Keyword::HOUR, Keyword::MINUTE, Keyword::SECOND];
/// Words in names of types after the first one.
const TYPE_WORDS: [Keyword; 8] = [
    Keyword::CHAR,
    Keyword::CHARACTER,
    Keyword::PRECISION,
    Keyword::TIME,
    Keyword::VARYING,
    Keyword::WITH,
    Keyword::WITHOUT,
    Keyword::ZONE,
];
/// Words that go on with a query after one in parentheses.
const AFTER_QUERY: [Keyword; 8] = [
    Keyword::EXCEPT,
    Keyword::FETCH,
    Keyword::FOR,
    Keyword::INTERSECT,
    Keyword::LIMIT,
    Keyword::OFFSET,
    Keyword::ORDER,
    Keyword::UNION,
];

/// Parses an expression up to its first operator.
pub(super) fn parse_prefix(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let next = parser.next_token();
    let TokenWithSpan { token, span } = next;
    let value = |value: Value| Ok(Expr::Value(value.with_span(span)));
    match token {
        Token::Word(word) if is_reserved(word.keyword) => parse_reserved(parser, word, span),
        Token::Word(_) if is_typed_literal(parser) => parse_typed_literal(parser),
        Token::Word(word) => match function::parse(parser, &word, span)? {
            Some(expr) => Ok(expr),
            None => parse_name(parser, word, span),
        },
        Token::Number(digits, is_long) => value(Value::Number(digits, is_long)),
        Token::SingleQuotedString(text) => value(Value::SingleQuotedString(text)),
        Token::EscapedStringLiteral(text) => value(Value::EscapedStringLiteral(text)),
        Token::SingleQuotedByteStringLiteral(bits) => {
            value(Value::SingleQuotedByteStringLiteral(bits))
        }
        Token::HexStringLiteral(digits) => value(Value::HexStringLiteral(digits)),
        Token::Placeholder(name) => value(Value::Placeholder(name)),
        Token::LParen => parse_parentheses(parser),
        // Rows of an array of several dimensions.
        Token::LBracket => parser.parse_array_expr(false),
        operator => parse_sign(parser, TokenWithSpan { token: operator, span }),
    }
}

/// Parses a query and the parenthesis that closes it.
pub(super) fn parse_query(parser: &mut Parser<'_>) -> Result<Box<Query>, ParserError> {
    let query = parser.parse_query()?;
    parser.expect_token(&Token::RParen)?;
    Ok(query)
}

/// Returns true if the parenthesis before the next token is around a query, as in `((SELECT 1) LIMIT 1)`, but not in
/// `((SELECT 1) + 1)`.
pub(super) fn is_query(parser: &Parser<'_>) -> bool {
    let token = |at| &parser.token_at(at).token;
    let start = parser.get_current_index() + 1;
    let inner = (start..).take_while(|at| *token(*at) == Token::LParen).count();
    let mut at = start + inner;
    let is_first = matches!(token(at), Token::Word(word) if QUERIES.contains(&word.keyword));
    if !is_first || (is_word(token(at), "values") && *token(at + 1) != Token::LParen) {
        return false;
    }
    // Each parenthesis but the last must be followed by another one, or by something that goes on with the query.
    for _ in 0..inner {
        let mut depth = 1;
        while depth > 0 {
            match token(at) {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                Token::EOF => return true,
                _ => {}
            }
            at += 1;
        }
        let goes_on = match token(at) {
            Token::RParen => true,
            Token::Word(word) => AFTER_QUERY.contains(&word.keyword),
            _ => false,
        };
        if !goes_on {
            return false;
        }
    }
    true
}

/// Parses a query, an expression or a row after its opening parenthesis.
fn parse_parentheses(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    if is_query(parser) {
        return parse_query(parser).map(Expr::Subquery);
    }
    let first = parser.parse_expr()?;
    if parser.consume_token(&Token::RParen) {
        return Ok(Expr::Nested(Box::new(first)));
    }
    parser.expect_token(&Token::Comma)?;
    let mut fields = vec![first];
    fields.extend(parser.parse_comma_separated(Parser::parse_expr)?);
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Tuple(fields))
}

/// Parses an operator before its only operand.
fn parse_sign(parser: &mut Parser<'_>, token: TokenWithSpan) -> Result<Expr, ParserError> {
    let (op, precedence) = match &token.token {
        Token::Minus => (UnaryOperator::Minus, SIGN),
        Token::Plus => (UnaryOperator::Plus, SIGN),
        Token::Tilde => (UnaryOperator::BitwiseNot, OTHER_OPERATOR),
        Token::AtSign => (UnaryOperator::PGAbs, OTHER_OPERATOR),
        Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, OTHER_OPERATOR),
        Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, OTHER_OPERATOR),
        Token::DoubleExclamationMark => (UnaryOperator::PGPrefixFactorial, OTHER_OPERATOR),
        Token::Sharp => (UnaryOperator::Hash, OTHER_OPERATOR),
        Token::AtAt => (UnaryOperator::DoubleAt, OTHER_OPERATOR),
        Token::QuestionPipe => (UnaryOperator::QuestionPipe, OTHER_OPERATOR),
        Token::CustomBinaryOperator(name) => match name.as_str() {
            "@-@" => (UnaryOperator::AtDashAt, OTHER_OPERATOR),
            "?-" => (UnaryOperator::QuestionDash, OTHER_OPERATOR),
            _ => return parser.expected("an expression", token),
        },
        _ => return parser.expected("an expression", token),
    };
    Ok(Expr::UnaryOp { op, expr: Box::new(parser.parse_subexpr(precedence)?) })
}

/// Parses a column or a function call after its first word. The parser adds the other parts of a column's name.
fn parse_name(parser: &mut Parser<'_>, word: Word, span: Span) -> Result<Expr, ParserError> {
    let mut length = 0;
    while parser.peek_nth_token_ref(length).token == Token::Period
        && matches!(parser.peek_nth_token_ref(length + 1).token, Token::Word(_))
    {
        length += 2;
    }
    let is_call = parser.peek_nth_token_ref(length).token == Token::LParen;
    if !is_call && is_name_of_function(word.keyword) {
        return parser.expected("an expression", TokenWithSpan::new(Token::Word(word), span));
    }
    let first = word.into_ident(span);
    if !is_call {
        return Ok(Expr::Identifier(first));
    }
    let mut name = vec![first];
    while parser.consume_token(&Token::Period) {
        name.push(parser.parse_identifier()?);
    }
    parser.parse_function(ObjectName::from(name))
}

/// Parses an expression that begins with a reserved word.
fn parse_reserved(parser: &mut Parser<'_>, word: Word, span: Span) -> Result<Expr, ParserError> {
    let value = |value: Value| Ok(Expr::Value(value.with_span(span)));
    match word.keyword {
        Keyword::TRUE => value(Value::Boolean(true)),
        Keyword::FALSE => value(Value::Boolean(false)),
        Keyword::NULL => value(Value::Null),
        Keyword::CASE => parser.parse_case_expr(),
        Keyword::CAST => parser.parse_cast_expr(CastKind::Cast),
        Keyword::NOT => Ok(match parser.parse_subexpr(NOT)? {
            Expr::Exists { subquery, negated: false } => Expr::Exists { subquery, negated: true },
            operand => Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(operand) },
        }),
        Keyword::ARRAY if parser.consume_token(&Token::LBracket) => parser.parse_array_expr(true),
        Keyword::ARRAY => {
            parser.expect_token(&Token::LParen)?;
            let query = parse_query(parser)?;
            Ok(call(word.into_ident(span), FunctionArguments::Subquery(query)))
        }
        Keyword::CURRENT_CATALOG
        | Keyword::CURRENT_DATE
        | Keyword::CURRENT_TIME
        | Keyword::CURRENT_TIMESTAMP
        | Keyword::CURRENT_USER
        | Keyword::LOCALTIME
        | Keyword::LOCALTIMESTAMP
        | Keyword::SESSION_USER
        | Keyword::USER => {
            parser.parse_time_functions(ObjectName::from(vec![word.into_ident(span)]))
        }
        Keyword::CURRENT_ROLE | Keyword::DEFAULT => Ok(Expr::Identifier(word.into_ident(span))),
        // Prefixes of an argument and of the first bound of BETWEEN.
        Keyword::VARIADIC => {
            let value = Box::new(parser.parse_expr()?);
            Ok(Expr::Prefixed { prefix: word.into_ident(span), value })
        }
        Keyword::SYMMETRIC => {
            let value = Box::new(parser.parse_subexpr(PATTERN)?);
            Ok(Expr::Prefixed { prefix: word.into_ident(span), value })
        }
        Keyword::ASYMMETRIC => parser.parse_subexpr(PATTERN),
        _ => parser.expected("an expression", TokenWithSpan::new(Token::Word(word), span)),
    }
}

/// Makes a call of a function that needs no clauses.
pub(super) fn call(name: Ident, args: FunctionArguments) -> Expr {
    Expr::Function(Function {
        name: ObjectName::from(vec![name]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    })
}

/// Returns true if the last word begins the name of a type before a literal, as in `numeric(5, 2) '1.50'`.
fn is_typed_literal(parser: &Parser<'_>) -> bool {
    let mut at = parser.get_current_index() + 1;
    let mut is_in_parentheses = false;
    loop {
        match &parser.token_at(at).token {
            Token::SingleQuotedString(_) | Token::EscapedStringLiteral(_) => {
                return !is_in_parentheses;
            }
            Token::LParen if !is_in_parentheses => is_in_parentheses = true,
            Token::RParen if is_in_parentheses => is_in_parentheses = false,
            Token::Number(..) | Token::Comma if is_in_parentheses => {}
            Token::Period => {}
            Token::Word(word)
                if parser.token_at(at - 1).token == Token::Period
                    || TYPE_WORDS.contains(&word.keyword) => {}
            _ => return false,
        }
        at += 1;
    }
}

/// Parses a literal after its type, whose first word was read already.
fn parse_typed_literal(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.prev_token();
    if parser.parse_keyword(Keyword::INTERVAL) {
        return parse_interval(parser);
    }
    let data_type = match parser.parse_data_type()? {
        // These take texts of all lengths here, but one character elsewhere.
        DataType::Char(None) | DataType::Character(None) => {
            DataType::Custom(ObjectName::from(vec![Ident::new("bpchar")]), Vec::new())
        }
        data_type => data_type,
    };
    let value = parser.parse_value()?;
    Ok(Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false }))
}

/// Parses an interval after its first word.
fn parse_interval(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let precision = parser.parse_optional_precision()?;
    let next = &parser.peek_nth_token_ref(1).token;
    if matches!(next, Token::Word(word) if FIELDS.contains(&word.keyword)) {
        return parser.parse_interval();
    }
    if precision.is_some() {
        let data_type = DataType::Interval { fields: None, precision };
        let value = parser.parse_value()?;
        return Ok(Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false }));
    }
    // sqlparser knows more fields, which are aliases here.
    Ok(Expr::Interval(Interval {
        value: Box::new(Expr::Value(parser.parse_value()?)),
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    }))
}
