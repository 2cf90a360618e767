//! JSON Web Tokens with etcd's claims, for `--auth-token jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m`.

use super::tokens::since_epoch;
use crate::Fatal;
use crate::errors::Reply;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use quorate_etcd_core::log::Caller;
use quorate_etcd_core::log::caller::Proof;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;

type Parse<K> = fn(&[u8]) -> jsonwebtoken::errors::Result<K>;

pub(crate) struct Jwt {
    algorithm: Algorithm,
    /// `None` if another service issues the tokens.
    private: Option<EncodingKey>,
    public: DecodingKey,
    validation: Validation,
    ttl: Duration,
}

impl Jwt {
    pub(super) fn new(options: &str) -> Result<Self, Fatal> {
        let options = options.split(',').map(|option| option.split_once('='));
        let options: Option<BTreeMap<_, _>> = options.collect();
        let options = options.ok_or("the options must have the form NAME=VALUE, as in jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE")?;
        let read = |name| {
            let read = options.get(name).map(std::fs::read).transpose();
            read.map_err(|why| format!("the file of {name} cannot be read: {why}"))
        };
        let (private, public) = (read("priv-key")?, read("pub-key")?);
        let method = *options.get("sign-method").ok_or("sign-method is missing")?;
        let algorithm = method
            .parse()
            .map_err(|_| "sign-method is not supported; use one like RS256")?;
        let (encoding, decoding): (Parse<_>, Parse<_>) = match &method[..2] {
            "HS" => (EncodingKey::from_secret, DecodingKey::from_secret),
            "ES" => (EncodingKey::from_ec_pem, DecodingKey::from_ec_pem),
            "Ed" => (EncodingKey::from_ed_pem, DecodingKey::from_ed_pem),
            _ => (EncodingKey::from_rsa_pem, DecodingKey::from_rsa_pem),
        };
        let public = match method.starts_with("HS") {
            true => private.clone().ok_or("priv-key is missing")?,
            false => public.ok_or("pub-key is missing")?,
        };
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        (
            validation.leeway,
            validation.validate_nbf,
            validation.validate_aud,
        ) = (0, true, false);
        let unusable = |why| {
            format!("priv-key cannot be used; it must be in PKCS #8, or for RSA in PKCS #1: {why}")
        };
        let jwt = Jwt {
            algorithm,
            private: private
                .as_deref()
                .map(encoding)
                .transpose()
                .map_err(unusable)?,
            public: decoding(&public).map_err(|why| format!("pub-key cannot be used: {why}"))?,
            validation,
            ttl: humantime::parse_duration(options.get("ttl").unwrap_or(&"5m"))?,
        };
        if jwt.private.is_some()
            && jwt
                .sign(json!({ "username": "", "revision": 1 }))
                .ok()
                .and_then(|it| jwt.verify(&it))
                .is_none()
        {
            return Err("pub-key and priv-key do not belong together".into());
        }
        Ok(jwt)
    }

    fn sign(&self, claims: Value) -> Reply<String> {
        let only_verifies =
            || Status::unknown("auth: token signing attempted with verify-only key");
        let key = self.private.as_ref().ok_or_else(only_verifies)?;
        let token = jsonwebtoken::encode(&Header::new(self.algorithm), &claims, key);
        token.map_err(|error| Status::internal(error.to_string()))
    }

    pub(super) fn issue(&self, name: &str, revision: u64) -> Reply<String> {
        let expiry = since_epoch().saturating_add(self.ttl).as_secs();
        self.sign(json!({ "username": name, "revision": revision, "exp": expiry }))
    }

    pub(super) fn verify(&self, token: &str) -> Option<Caller> {
        let claims = jsonwebtoken::decode::<Value>(token, &self.public, &self.validation)
            .ok()?
            .claims;
        Some(Caller {
            proof: Proof::Jwt.into(),
            name: claims["username"].as_str()?.to_owned(),
            revision: claims["revision"].as_f64()? as u64,
        })
    }
}
