// Tests that a feed's window stays bounded, whatever the history holds.

import { expect, it } from 'vitest'
import { applyNews, loadNewest } from '../../../../protocol/features/documents/feeds/window.ts'

const postsDownFrom = (newest: number, length: number, shown = true) =>
  Array.from({ length }, (_, index) => ({ number: newest - index, shown }))

function catchUp(oldPosts: ReturnType<typeof postsDownFrom>, count: number, shown = true) {
  const reading = loadNewest(oldPosts, 50)
  let step = reading.next()

  while (!step.done) {
    const newest = Math.min(count, step.value.before - 1)
    const posts = postsDownFrom(newest, Math.min(newest, step.value.limit), shown)
    step = reading.next({ posts, count, hasOlder: newest > posts.length })
  }

  return step.value
}

it('keeps its start after a short absence, and grows by only a page after a long one', () => {
  const loaded = postsDownFrom(1_000, 300)
  expect(catchUp(loaded, 1_010).posts).toEqual(postsDownFrom(1_010, 310))
  expect(catchUp(loaded, 1_000_000).posts).toEqual(postsDownFrom(1_000_000, 350))
})

it('stops reading in a flood of junk', () => {
  const { posts, hasOlder } = catchUp([], 1_000_000, false)
  expect(posts.length).toBeLessThan(1_300)
  expect(hasOlder).toBe(true)
})

it('does not read all the junk again that it has received as news', () => {
  expect(catchUp(postsDownFrom(2_000, 2_000, false), 2_000, false).posts.length).toBeLessThan(1_500)
})

it('stops growing at 2,000 posts, and accepts no gap', () => {
  const full = { posts: postsDownFrom(2_000, 2_000), count: 2_000, hasOlder: false }
  const next = { posts: postsDownFrom(2_001, 2_000), count: 2_001, hasOlder: true }

  expect(applyNews(full, { number: 2_001, shown: true })).toEqual(next)
  expect(applyNews(full, { number: 2_002, shown: true })).toBeUndefined()
})
