// Why a peer is on the blacklist, and until when, in words.

import { dateTime } from '../format.ts'
import { sanitize } from '../untrusted-text.ts'

export const REASONS: Readonly<Record<string, string>> = {
  admin: 'Added by an administrator',
  flooding: 'Floods the edge',
  forged: 'Forges what others sign',
  malformed: 'Sends malformed messages',
  unexpected: 'Sends unexpected messages',
  'too-large': 'Sends messages that are too large',
}

const CODE_CHARS_MAX = 40

/** An unknown reason comes from an edge of another version. */
export function reasonWords(reason: string): string {
  return (Object.hasOwn(REASONS, reason) ? REASONS[reason] : undefined) ?? sanitize(reason, CODE_CHARS_MAX)
}

export const untilWords = (untilMs: number | null) => (untilMs === null ? 'for good' : dateTime(untilMs))
