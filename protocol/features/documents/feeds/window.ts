// The part of a feed that a client has loaded, and the decisions about which pages to read.
//
// 1. A window has no gaps, and ends at the newest post.
// 2. Whenever news may have been missed, the window is read again and replaced. That covers
//    edits, deletions, expiry, late keys and an edge that was restored from a backup.
// 3. What that costs depends on the window's size, and never on the length of the history.
//
// Like the documents' machine, a procedure is a generator that yields requests to its host.

import { NEWEST, PAGE_SIZE_MAX } from './posts.ts'

/**
 * A reading stops after this many further pages with posts that cannot be shown, which is about
 * 1,000 posts or 1 MiB. A member's junk therefore cannot make the others download without end.
 */
const SKIPPING_PAGES_MAX = 7

/** A feed may stay open for months, so beyond this length each new post pushes the oldest out. */
const GROWTH_MAX = 2_000

interface Item {
  readonly number: number
  /** Undefined if the post is deleted or invalid. It still holds its place. */
  readonly shown: unknown
}

export interface FeedWindow<Post extends Item> {
  /** The newest comes first. */
  readonly posts: readonly Post[]
  readonly count: number
  readonly hasOlder: boolean
}

export type Reading<Post extends Item> = Generator<
  { readonly before: number; readonly limit: number },
  FeedWindow<Post>,
  FeedWindow<Post>
>

const countShown = (posts: readonly Item[]) => posts.filter(({ shown }) => shown).length

/**
 * Reads the newest page, and then back to where the old window began. After a long absence that is
 * too far, so the window grows by at most a page, and its oldest posts leave it.
 */
export function* loadNewest<Post extends Item>(
  oldPosts: readonly Post[],
  pageSize: number,
): Reading<Post> {
  const first = yield { before: NEWEST, limit: pageSize }
  const oldStart = oldPosts.at(-1)?.number ?? NEWEST
  const lengthToKeep = Math.min(first.count - oldStart + 1, oldPosts.length + pageSize)

  return yield* extend(first, pageSize, lengthToKeep)
}

export function loadOlder<Post extends Item>(window: FeedWindow<Post>, pageSize: number) {
  return extend(window, countShown(window.posts) + pageSize, 0)
}

/** Reads backwards until the window shows `shownMin` posts, and spans `lengthMin` positions. */
function* extend<Post extends Item>(
  window: FeedWindow<Post>,
  shownMin: number,
  lengthMin: number,
): Reading<Post> {
  const { count } = window
  let { posts, hasOlder } = window
  let skipped = 0
  let skippingPages = 0

  for (;;) {
    const wanted = Math.max(shownMin - countShown(posts), lengthMin - posts.length)
    if (wanted <= 0 || !hasOlder || skippingPages === SKIPPING_PAGES_MAX) {
      return { posts, count, hasOlder }
    }

    // The more we have had to skip, the more we ask for, which saves round trips.
    const before = posts.at(-1)?.number ?? count + 1
    const page = yield { before, limit: Math.min(wanted + skipped, PAGE_SIZE_MAX) }

    posts = [...posts, ...page.posts]
    hasOlder = page.hasOlder && page.posts.length > 0
    skipped += page.posts.length - countShown(page.posts)
    skippingPages += page.posts.every(({ shown }) => shown) ? 0 : 1
  }
}

/** Applies a new or changed post. Returns undefined if that reveals a gap. */
export function applyNews<Post extends Item>(
  window: FeedWindow<Post>,
  post: Post,
): FeedWindow<Post> | undefined {
  const { posts, count } = window
  if (post.number <= count) {
    return { ...window, posts: posts.map((old) => (old.number === post.number ? post : old)) }
  }

  if (post.number > count + 1) {
    return undefined
  }

  const isFull = posts.length >= GROWTH_MAX
  const kept = isFull ? posts.slice(0, -1) : posts
  return { posts: [post, ...kept], count: post.number, hasOlder: window.hasOlder || isFull }
}
