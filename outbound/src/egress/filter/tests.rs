//! Tables of addresses. Nothing is resolved or connected to.
