// Shortens untrusted names and notes, and removes characters that affect the surrounding text.

/**
 * Matches control characters and bidirectional overrides. Zero-width joiners are not matched,
 * because emoji and Persian need them.
 */
const INVISIBLE = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/gu
const VISIBLE = /[\p{L}\p{N}\p{P}\p{S}]/u

export function sanitize(text: string, charsMax: number): string {
  const some = text.slice(0, charsMax * 4).toWellFormed()
  const clean = some.replace(INVISIBLE, (found) => (found === '\n' || found === '\t' ? ' ' : ''))
  if (!VISIBLE.test(clean)) {
    return ''
  }

  const chars = [...clean.trim()]
  return chars.length <= charsMax && some.length === text.length
    ? chars.join('')
    : `${chars.slice(0, charsMax - 1).join('')}…`
}
