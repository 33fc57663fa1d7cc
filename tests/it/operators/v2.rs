//! API version 2: its quota and its commands.
