//! The generator of POSIX's `lrand48`, which is behind `math.random` in Redis. Its state has 48
//! bits, and so fits into a number of Lua.

/// The state after `math.randomseed`.
pub(crate) fn sow(number: f64) -> f64 {
    (u64::from(number as i64 as u32) << 16 | 0x330E) as f64
}

/// The next state, and a fraction below 1.
pub(crate) fn draw(state: f64) -> (f64, f64) {
    const MOST: u64 = i32::MAX as u64;
    let next = (state as u64).wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) % (1 << 48);
    (next as f64, ((next >> 17) % MOST) as f64 / MOST as f64)
}
