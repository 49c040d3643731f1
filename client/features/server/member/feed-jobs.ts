// The jobs that read and write the feeds of rooms. They also check their arguments, because the
// format of feeds is more code than the caller's Worker should load.

import {
  checkFeedName,
  checkPageSize,
  DEFAULT_PAGE_SIZE,
  type Draft,
  describePost,
  encodeBody,
  findTag,
  NEWEST,
  postId,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import { type JobInput, MisuseError } from '../../../../protocol/features/server/jobs.ts'
import { checkOptions } from '../../../host/index.ts'
import { createDraft } from '../../documents/feeds/requests.ts'
import type { RoomLog } from './room-log.ts'

const isPostNumber = (value: number) => Number.isInteger(value) && value > 0 && value <= NEWEST

function checkArguments(caller: string, feed: string, checkMore = () => {}): void {
  try {
    checkFeedName(caller, feed)
    checkMore()
  } catch (error) {
    throw new MisuseError((error as Error).message)
  }
}

export async function post(log: RoomLog, { feed, content }: JobInput<'post'>) {
  checkArguments('post', feed)
  const body = encodeBody('post', content)

  // The draft outlives a lost connection, so the edge recognises the repeat.
  let draft: Draft | undefined

  return log.withFeeds('post', async (feeds) => {
    const { count, self } = await feeds.read({ feed, before: NEWEST, limit: 0 })
    draft ??= createDraft({ feed, body, fileIds: [], anchor: count })

    let outcome = await feeds.post(draft)
    while (outcome.kind === 'behind') {
      draft = { ...draft, anchor: outcome.count }
      outcome = await feeds.post(draft)
    }

    return { id: postId({ tag: draft.tag, author: self }), number: outcome.number }
  })
}

export async function readPosts(log: RoomLog, { feed, options }: JobInput<'readPosts'>) {
  const { before = NEWEST, limit = DEFAULT_PAGE_SIZE } = options
  checkArguments('readPosts', feed, () => {
    checkOptions('readPosts', options, ['before', 'limit'])
    checkPageSize('readPosts: limit', limit)
    if (!isPostNumber(before)) {
      throw new RangeError("readPosts: before must be a post's number")
    }
  })

  const page = await log.withFeeds('readPosts', (feeds) => feeds.read({ feed, before, limit }))
  const posts = page.posts.toReversed().flatMap((post) => {
    const fields = describePost(post)
    return fields && post.body ? { ...fields, attachments: [], content: post.body } : []
  })

  return { posts, count: page.count, before: page.hasOlder ? page.posts.at(-1)?.number : undefined }
}

export async function deletePost(log: RoomLog, { feed, id, number }: JobInput<'deletePost'>) {
  checkArguments('deletePost', feed)
  const tag = findTag(id)
  if (tag === undefined || !isPostNumber(number)) {
    throw new MisuseError('deletePost: pass a post from readPosts(), or the result of post()')
  }

  await log.withFeeds('deletePost', (feeds) => feeds.delete(feed, { tag, number }))
}
