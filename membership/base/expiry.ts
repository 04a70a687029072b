/**
 * When a certificate or a token is close enough to its expiry for a warning.
 *
 * Pure.
 */
import { DAY_MS } from './durations.ts'

/** The earliest that a warning comes before an expiry. */
const NOTICE_MS_MAX = 30 * DAY_MS

/**
 * The wall-clock time from which an expiry is announced: 30 days ahead, but only in the last part of the lifetime.
 * Automatic renewal, as by cert-manager or certbot, leaves a third of the lifetime, and so never causes a warning.
 * @param share the size of that last part
 */
export const warningTime = (issuedAt: number, expiresAt: number, share = 1 / 4): number =>
  expiresAt - Math.min(NOTICE_MS_MAX, Math.max(0, expiresAt - issuedAt) * share)
