// One channel of a team's chat with Waypost. team-sidebar.ts adds the rest of the app to it.

import { openFeed } from '../../client/features/documents/feeds/index.ts'
import { createClient } from '../../client/index.ts'
import { type Post, query, showPosts } from './team.ts'

export const waypost = createClient({ edge: '/edge', auth: query.get('auth') ?? '' })
export const room = waypost.room('team')
const feed = openFeed<Post>(room, 'general')

function show(): void {
  const posts = feed.posts.map(({ content }) => content)
  showPosts(posts, feed.state === 'online' && room.state === 'online')
}

feed.on('change', show)
feed.on('state', show)
room.on('state', show)
