// A notice tells a user that another member has posted in a private document, so that a list of
// conversations needs no socket for each. README.md describes its way.

import * as t from '../../../core/base/formats/codec.ts'
import { SIZES } from '../../../core/crypto/suite.ts'

/**
 * A post's author pays a row for each member's notice, so a document with more members than this
 * sends none.
 */
export const NOTIFIED_MEMBERS_MAX = 10

/** How many documents' notices the edge keeps for one user. They take up to 110 kB together. */
export const NOTICES_MAX = 1_000

const NOTICE = t.record({
  document: t.base64url(SIZES.hash),
  feed: t.sized(t.text, t.u8),
  number: t.u32,
  postedAtMs: t.u48,
})
export type PostNotice = t.Infer<typeof NOTICE>

/** Each replaces the earlier notice of its document. */
export const NOTICES = t.list(NOTICE)

/**
 * Chooses the notice that makes way for another. Anyone can add a user to documents, so it is the
 * oldest of the author who has the most.
 */
export function chooseNoticeToDrop<Notice extends PostNotice & { readonly author: string }>(
  notices: readonly Notice[],
): Notice | undefined {
  const oldestFirst = notices.toSorted((a, b) => a.postedAtMs - b.postedAtMs)
  const byAuthor = [...Map.groupBy(oldestFirst, ({ author }) => author).values()]

  return byAuthor.sort((a, b) => b.length - a.length)[0]?.[0]
}
