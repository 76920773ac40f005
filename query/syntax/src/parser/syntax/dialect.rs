//! PostgreSQL as a dialect of sqlparser: operator precedence and the syntax of expressions.

mod function;
mod infix;
mod prefix;

use std::any::TypeId;

use sqlparser::{
    ast::{DescribeAlias, Expr, Statement},
    dialect::{Dialect, PostgreSqlDialect, Precedence},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, Word},
};

use super::{
    keywords::{is_alias, is_name_of_function, is_reserved},
    lexer::QUERIES,
    rewrite::OPERAND_END,
};
use crate::parser::tokens::is_word;

/// Binding powers of operators, as PostgreSQL's manual lists them in section 4.1.6.
const OR: u8 = 10;
const AND: u8 = 20;
const NOT: u8 = 30;
const IS: u8 = 40;
const COMPARISON: u8 = 50;
/// BETWEEN, IN, LIKE and SIMILAR.
const PATTERN: u8 = 60;
/// All operators without a line of their own.
const OTHER_OPERATOR: u8 = 70;
const SUM: u8 = 80;
const PRODUCT: u8 = 90;
const POWER: u8 = 100;
const AT_TIME_ZONE: u8 = 110;
const COLLATE: u8 = 120;
const SIGN: u8 = 130;
const CAST: u8 = 140;
/// OVERLAPS, whose operands are rows in parentheses.
const ROWS: u8 = 150;
/// The end of an expression.
const END: u8 = 0;

/// PostgreSQL's syntax.
#[derive(Debug)]
pub(super) struct Postgres;

impl Dialect for Postgres {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(character)
    }

    fn is_column_alias(&self, keyword: &Keyword, _: &mut Parser<'_>) -> bool {
        is_alias(*keyword)
    }

    fn is_table_factor_alias(&self, is_after_as: bool, word: &Keyword, _: &mut Parser<'_>) -> bool {
        // `UPDATE t SET` has no alias.
        let is_clause = *word == Keyword::SET && !is_after_as;
        !(is_clause || is_reserved(*word) || is_name_of_function(*word))
    }

    fn parse_statement(&self, parser: &mut Parser<'_>) -> Option<Result<Statement, ParserError>> {
        parser.parse_keyword(Keyword::EXPLAIN).then(|| parse_explain(parser))
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        let next = parser.peek_token_ref();
        Some(match &next.token {
            Token::Word(word) => Ok(word_precedence(word, &parser.peek_nth_token_ref(1).token)),
            // sqlparser would take it for an alias.
            Token::SingleQuotedString(_) => parser.expected_ref("an operator", next),
            token => Ok(operator_precedence(token)),
        })
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            Precedence::Or => OR,
            Precedence::And => AND,
            Precedence::UnaryNot => NOT,
            Precedence::Is => IS,
            Precedence::Eq => COMPARISON,
            Precedence::Between | Precedence::Like => PATTERN,
            Precedence::PlusMinus => SUM,
            Precedence::MulDivModOp => PRODUCT,
            Precedence::Caret => POWER,
            Precedence::AtTz => AT_TIME_ZONE,
            Precedence::DoubleColon | Precedence::Period => CAST,
            // The colon of `a[1:2]` ends an expression.
            Precedence::Colon => END,
            Precedence::Xor | Precedence::Ampersand | Precedence::Pipe | Precedence::PgOther => {
                OTHER_OPERATOR
            }
        }
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        Some(prefix::parse_prefix(parser))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        infix::parse_infix(parser, left, precedence)
    }

    fn allow_extract_custom(&self) -> bool {
        true
    }

    fn allow_extract_single_quotes(&self) -> bool {
        true
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_cte_materialization(&self) -> bool {
        true
    }

    fn supports_add_column_if_not_exists(&self) -> bool {
        true
    }

    fn supports_empty_projections(&self) -> bool {
        true
    }

    fn supports_select_expr_star(&self) -> bool {
        true
    }

    fn supports_order_by_using_operator(&self) -> bool {
        true
    }

    fn supports_bitwise_shift_operators(&self) -> bool {
        true
    }

    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        true
    }

    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    fn supports_array_typedef_with_brackets(&self) -> bool {
        true
    }

    fn supports_interval_options(&self) -> bool {
        true
    }

    /// `a JOIN b JOIN c ON … ON …` joins `b` and `c` first.
    fn supports_left_associative_joins_without_parens(&self) -> bool {
        false
    }

    fn supports_insert_table_alias(&self) -> bool {
        true
    }

    fn supports_create_index_with_clause(&self) -> bool {
        true
    }

    fn supports_explain_with_utility_options(&self) -> bool {
        true
    }

    fn supports_listen_notify(&self) -> bool {
        true
    }

    fn supports_exclude_constraint(&self) -> bool {
        true
    }

    fn supports_comment_on(&self) -> bool {
        true
    }

    fn supports_alter_column_type_using(&self) -> bool {
        true
    }
}

/// Parses EXPLAIN after its first word.
fn parse_explain(parser: &mut Parser<'_>) -> Result<Statement, ParserError> {
    let [open, first] = parser.peek_tokens_ref();
    let is_option = matches!(&first.token, Token::Word(word) if !QUERIES.contains(&word.keyword));
    let has_options = open.token == Token::LParen && is_option;
    let options = has_options.then(|| parser.parse_utility_options()).transpose()?;
    let analyze = !has_options && parser.parse_keyword(Keyword::ANALYZE);
    let verbose = !has_options && parser.parse_keyword(Keyword::VERBOSE);
    Ok(Statement::Explain {
        describe_alias: DescribeAlias::Explain,
        analyze,
        verbose,
        query_plan: false,
        estimate: false,
        statement: Box::new(parser.parse_statement()?),
        format: None,
        options,
    })
}

fn word_precedence(word: &Word, next: &Token) -> u8 {
    match word.keyword {
        Keyword::OR => OR,
        Keyword::AND => AND,
        Keyword::IS | Keyword::NOTNULL => IS,
        Keyword::BETWEEN | Keyword::IN | Keyword::LIKE | Keyword::ILIKE | Keyword::SIMILAR => {
            PATTERN
        }
        Keyword::NOT => match next {
            Token::Word(next) => match next.keyword {
                Keyword::BETWEEN
                | Keyword::IN
                | Keyword::LIKE
                | Keyword::ILIKE
                | Keyword::SIMILAR => PATTERN,
                _ => END,
            },
            _ => END,
        },
        Keyword::OPERATOR => OTHER_OPERATOR,
        Keyword::AT => AT_TIME_ZONE,
        Keyword::COLLATE => COLLATE,
        Keyword::OVERLAPS => ROWS,
        // sqlparser does not know this word.
        _ if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull") => IS,
        _ => END,
    }
}

fn operator_precedence(token: &Token) -> u8 {
    match token {
        Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq => COMPARISON,
        Token::Plus | Token::Minus => SUM,
        Token::Mul | Token::Div | Token::Mod => PRODUCT,
        Token::Caret => POWER,
        Token::DoubleColon => CAST,
        &OPERAND_END => ROWS,
        _ if is_operator(token) => OTHER_OPERATOR,
        _ => END,
    }
}

/// Returns true for the operators that PostgreSQL's grammar does not tell apart.
const fn is_operator(token: &Token) -> bool {
    matches!(
        token,
        Token::CustomBinaryOperator(_)
            | Token::StringConcat
            | Token::Pipe
            | Token::Ampersand
            | Token::Sharp
            | Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
            | Token::DoubleTilde
            | Token::DoubleTildeAsterisk
            | Token::ExclamationMarkDoubleTilde
            | Token::ExclamationMarkDoubleTildeAsterisk
            | Token::ShiftLeft
            | Token::ShiftRight
            | Token::Overlap
            | Token::DoubleExclamationMark
            | Token::AtSign
            | Token::CaretAt
            | Token::PGSquareRoot
            | Token::PGCubeRoot
            | Token::Arrow
            | Token::LongArrow
            | Token::HashArrow
            | Token::HashLongArrow
            | Token::AtArrow
            | Token::ArrowAt
            | Token::HashMinus
            | Token::AtQuestion
            | Token::AtAt
            | Token::Question
            | Token::QuestionAnd
            | Token::QuestionPipe
    )
}
