//! TLS on the listeners. `tests/compat/test_tls.py` covers it with other clients.

mod clients;
mod peers;
mod secured;
