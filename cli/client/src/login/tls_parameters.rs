//! The parameters of libpq for TLS, from a URL or else from its variables.

const NAMES: [&str; 4] = ["sslmode", "sslrootcert", "sslcert", "sslkey"];
const MODES: [&str; 6] = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];

/// The values of the parameters.
#[derive(Clone, Debug, Default)]
pub struct TlsParameters {
    mode: Option<String>,
    pub authority: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

impl TlsParameters {
    /// Reads `PGSSLMODE` and its like.
    pub fn of_variables() -> Self {
        let [mode, authority, certificate, key] = NAMES.map(variable);
        Self { mode, authority, certificate, key }
    }

    /// Returns the names of the variables that are set, of these parameters and of further ones.
    pub fn set_variables(further: &[&str]) -> Vec<String> {
        let set = NAMES.iter().chain(further).filter(|name| variable(name).is_some());
        set.map(|name| format!("PG{}", name.to_uppercase())).collect()
    }

    /// Returns the place for the value of a parameter; `None` for one that is not about TLS.
    pub fn value_mut(&mut self, name: &str) -> Option<&mut Option<String>> {
        let values = [&mut self.mode, &mut self.authority, &mut self.certificate, &mut self.key];
        NAMES.into_iter().zip(values).find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Refuses an unknown mode, and a certificate without its key.
    pub fn check(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.mode().is_none_or(|mode| MODES.contains(&mode)),
            "sslmode must be disable, allow, prefer, require, verify-ca or verify-full"
        );
        anyhow::ensure!(
            self.certificate.is_some() == self.key.is_some(),
            "give both sslcert and sslkey"
        );
        Ok(())
    }

    pub fn mode(&self) -> Option<&str> {
        self.mode.as_deref()
    }

    /// Returns true if the mode demands encryption, and false if it forbids it.
    pub fn is_encrypted(&self) -> Option<bool> {
        self.mode().filter(|mode| !["allow", "prefer"].contains(mode)).map(|mode| mode != "disable")
    }

    /// Returns the files of the client's certificate and key.
    pub fn identity(&self) -> Option<(&str, &str)> {
        self.certificate.as_deref().zip(self.key.as_deref())
    }
}

/// Returns the value of libpq's variable for a parameter.
pub fn variable(parameter: &str) -> Option<String> {
    std::env::var(format!("PG{}", parameter.to_uppercase())).ok().filter(|value| !value.is_empty())
}
