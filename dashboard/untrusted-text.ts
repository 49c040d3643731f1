// Shortens untrusted names and notes, and removes characters that affect the surrounding text.

/**
 * Matches control characters and bidirectional overrides. Zero-width joiners are not matched,
 * because emoji and Persian need them.
 */
const INVISIBLE = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/gu
const VISIBLE = /[\p{L}\p{N}\p{P}\p{S}]/u

/** Returns an empty string if the text has nothing visible. */
export function sanitize(text: string, charsMax: number): string {
  // The text may be huge, so we look only at a generous part of it.
  const start = text.slice(0, charsMax * 4).toWellFormed()
  const clean = start.replace(/[\n\t]/g, ' ').replace(INVISIBLE, '')
  if (!VISIBLE.test(clean)) {
    return ''
  }

  const chars = [...clean.trim()]
  const isComplete = chars.length <= charsMax && start.length === text.length
  return isComplete ? chars.join('') : `${chars.slice(0, charsMax - 1).join('')}…`
}
