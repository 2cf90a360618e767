//! The SNTP client against test servers and against chrony.

mod chrony;
mod servers;
