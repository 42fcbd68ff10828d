//! Clients for PostgreSQL, MySQL and MariaDB that create, change and drop accounts. It keeps no stored state.
