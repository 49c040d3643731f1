// What the pages of the benchmark `logged-in` have in common. Each shows one channel of a team's
// chat to a user who is logged in, and notes when that has got how far.

export type Stage = 'shown' | 'online' | 'sidebar'

declare global {
  /** Each resolves to the milliseconds since the start of the navigation. */
  var reachedAtMs: Record<Stage, Promise<number>>
}

export interface Post {
  readonly text: string
}

export const query = new URLSearchParams(location.search)

const stages = {
  shown: Promise.withResolvers<number>(),
  online: Promise.withResolvers<number>(),
  sidebar: Promise.withResolvers<number>(),
}
const { shown, online, sidebar } = stages
globalThis.reachedAtMs = { shown: shown.promise, online: online.promise, sidebar: sidebar.promise }

export function reach(stage: Stage): void {
  stages[stage].resolve(performance.now())
}

/** The page counts as online only once it also has the post that the query names. */
export function showPosts(posts: readonly Post[], isOnline: boolean): void {
  document.body.textContent = posts.map(({ text }) => text).join('\n')

  if (posts.length > 0) {
    reach('shown')
  }

  if (isOnline && posts.at(-1)?.text === query.get('newest')) {
    reach('online')
  }
}
