//! The arguments of `user`.

use super::{Json, Override, With};
use clap::{Args, Subcommand};
use ctrler_client::users::{Grant, check_name};
use std::path::PathBuf;

/// `user`
#[derive(Subcommand, Clone, Debug)]
pub enum UserCommand {
    /// Add a user; from the first one on, every client must log in
    ///
    /// The first user needs the right admin. The password is asked for, or read from standard
    /// input, unless a flag names its source.
    #[command(after_help = "Examples:\n  \
        kvctl user add root --grant admin --generate root.password\n  \
        kvctl user add shop --grant write=cart: --grant read=price:")]
    Add(With<Add>),
    /// Give a user another password; its connections must log in again
    Passwd(With<Passwd>),
    /// Give rights to a user
    #[command(after_help = "Example:\n  kvctl user grant shop read write=session:")]
    Grant(With<Grants>),
    /// Take rights from a user, as they were granted
    Revoke(With<Grants>),
    /// Remove a user; its connections lose their rights
    Remove(With<Remove>),
    /// Print the users and their rights
    List(With<Json>),
}

/// Where a new password comes from.
#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
pub struct NewPassword {
    /// Read the new password from this file
    #[arg(long, value_name = "FILE")]
    pub from_file: Option<PathBuf>,
    /// Write a random password to this file; `add` takes the one that is there, if it exists
    #[arg(long, value_name = "FILE")]
    pub generate: Option<PathBuf>,
    /// For the user `default`: clients that do not log in get its rights
    #[arg(long)]
    pub no_password: bool,
}

/// `user add`
#[derive(Args, Clone, Debug)]
pub struct Add {
    /// Name of the user
    #[arg(value_parser = parse_name)]
    name: String,
    /// A right: read, write or admin; read=PREFIX or write=PREFIX for the keys that begin so
    #[arg(long, value_name = "RIGHT[=PREFIX]")]
    pub grant: Vec<Grant>,
    /// The password.
    #[command(flatten)]
    pub password: NewPassword,
    /// Do nothing if the user exists; for scripts that run more than once
    #[arg(long)]
    pub if_absent: bool,
    #[command(flatten)]
    json: Json,
}

/// `user passwd`
#[derive(Args, Clone, Debug)]
pub struct Passwd {
    /// Name of the user
    #[arg(value_parser = parse_name)]
    name: String,
    /// The password.
    #[command(flatten)]
    pub password: NewPassword,
    #[command(flatten)]
    json: Json,
}

/// `user grant` and `user revoke`
#[derive(Args, Clone, Debug)]
pub struct Grants {
    /// Name of the user
    #[arg(value_parser = parse_name)]
    name: String,
    /// Rights: read, write or admin; read=PREFIX or write=PREFIX for the keys that begin so
    #[arg(required = true, value_name = "RIGHT[=PREFIX]")]
    pub grants: Vec<Grant>,
    #[command(flatten)]
    json: Json,
}

/// `user remove`
#[derive(Args, Clone, Debug)]
pub struct Remove {
    /// Name of the user
    #[arg(value_parser = parse_name)]
    name: String,
    /// Remove even the last user: everybody may then do everything
    #[arg(long)]
    pub open: bool,
    #[command(flatten)]
    json: Json,
}

fn parse_name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned())
}

impl UserCommand {
    pub(super) fn common(&self) -> &Override {
        match self {
            UserCommand::Add(with) => &with.common,
            UserCommand::Passwd(with) => &with.common,
            UserCommand::Grant(with) | UserCommand::Revoke(with) => &with.common,
            UserCommand::Remove(with) => &with.common,
            UserCommand::List(with) => &with.common,
        }
    }

    /// The user whom the command changes, and whether it prints JSON.
    pub(crate) fn name_and_json(&self) -> (Option<&str>, bool) {
        let (name, json) = match self {
            UserCommand::Add(with) => (&with.own.name, &with.own.json),
            UserCommand::Passwd(with) => (&with.own.name, &with.own.json),
            UserCommand::Grant(with) | UserCommand::Revoke(with) => {
                (&with.own.name, &with.own.json)
            }
            UserCommand::Remove(with) => (&with.own.name, &with.own.json),
            UserCommand::List(with) => return (None, with.own.json),
        };
        (Some(name), json.json)
    }
}
