// The timeouts only end a test that hangs.
export default { test: { testTimeout: 300_000, hookTimeout: 300_000, expect: { poll: { timeout: 120_000 } } } }
