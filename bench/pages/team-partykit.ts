// One channel of a team's chat with partysocket. The server is `Team` in bare/partyserver.ts.

import { PartySocket } from 'partysocket'
import { type Post, query, showPosts } from './team.ts'

async function fetchToken() {
  const response = await fetch(query.get('auth') ?? '', { method: 'POST' })
  return { token: await response.text() }
}

const address = { host: location.host, protocol: 'wss', party: 'team', room: 'general' } as const
const socket = new PartySocket({ ...address, query: fetchToken })
const posts: Post[] = []

socket.addEventListener('message', ({ data }) => {
  posts.push(...JSON.parse(data))
  showPosts(posts, true)
})
