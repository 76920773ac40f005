//! Converts the texts within binary values between UTF-8 and the encoding of a client.

use super::{malformed, take_bytes, take_slice};
use crate::{
    Error,
    pg_types::{catalog::catalog, encoding::TextEncoding, pg_type::PgType},
};

/// Direction of a conversion.
#[derive(Clone, Copy, Debug)]
pub enum Transcoder {
    /// From this encoding to UTF-8.
    Decode(TextEncoding),
    /// From UTF-8 to this encoding.
    Encode(TextEncoding),
}

impl Transcoder {
    /// Converts a binary value. A value in text format is converted like one of type `text`.
    pub fn convert_value(self, pg_type: PgType, mut value: &[u8]) -> Result<Vec<u8>, Error> {
        let mut out = Vec::with_capacity(value.len());
        match (PgType::of(pg_type.oid), self) {
            (text, Self::Decode(encoding)) if is_text(text) => {
                return Ok(encoding.decode(value)?.into_owned().into());
            }
            (text, Self::Encode(encoding)) if is_text(text) => {
                return Ok(encoding.encode(value)?.into());
            }
            // Clients cannot send anonymous records.
            (row, _)
                if row.is_composite()
                    || (row == PgType::RECORD && matches!(self, Self::Encode(_))) =>
            {
                for _ in 0..copy_word(&mut value, &mut out)? {
                    let field = PgType::of(copy_word(&mut value, &mut out)?);
                    // The client would choose the depth of the recursion.
                    if field.holds_composites() && matches!(self, Self::Decode(_)) {
                        let what = "a nested composite value in binary form and another encoding";
                        return Err(Error::unsupported(what));
                    }
                    self.convert_field(field, &mut value, &mut out)?;
                }
            }
            (other, _) => {
                if let Some(element) = catalog().element_of(other) {
                    // Flags and element type follow, then the length and lower bound of each dimension.
                    let dimensions = copy_word(&mut value, &mut out)? as usize;
                    out.extend_from_slice(take_slice(&mut value, 8 + 8 * dimensions)?);
                    while !value.is_empty() {
                        self.convert_field(element, &mut value, &mut out)?;
                    }
                }
            }
        }
        out.extend_from_slice(value);
        Ok(out)
    }

    /// Takes a value with its length off the front of `data`, and appends it in converted form.
    pub fn convert_field(
        self,
        pg_type: PgType,
        data: &mut &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let length = take_bytes(data)?;
        let Ok(length) = usize::try_from(i32::from_be_bytes(length)) else {
            // NULL.
            out.extend_from_slice(&length);
            return Ok(());
        };
        let value = self.convert_value(pg_type, take_slice(data, length)?)?;
        out.extend_from_slice(&i32::try_from(value.len()).map_err(malformed)?.to_be_bytes());
        out.extend_from_slice(&value);
        Ok(())
    }
}

/// Returns true if the binary form of a type is a text. The version byte of `jsonb` is the same in each encoding.
fn is_text(pg_type: PgType) -> bool {
    let texts = [PgType::TEXT, PgType::VARCHAR, PgType::BPCHAR, PgType::NAME, PgType::UNKNOWN];
    catalog().type_entry(pg_type.oid).is_some_and(|entry| entry.kind == 'e')
        || texts.contains(&pg_type)
        || matches!(pg_type, PgType::JSON | PgType::JSONB)
}

fn copy_word(data: &mut &[u8], out: &mut Vec<u8>) -> Result<u32, Error> {
    let bytes = take_bytes(data)?;
    out.extend_from_slice(&bytes);
    Ok(u32::from_be_bytes(bytes))
}
