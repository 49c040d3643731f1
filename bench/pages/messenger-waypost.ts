// Mail with Waypost. With a token in its URL, the page is that of a logged-in user.

import { createClient } from '../../client/base.ts'
import { openMail } from '../../client/mail.ts'
import { run } from './messenger.ts'

const POLL_MS = 5

run(async (query, onMessage) => {
  const token = query.get('token')
  const identity = query.get('user')!
  const waypost = createClient({ edge: '/edge', identity, ...(token && { token: () => token }) })

  const channel = openMail(waypost).channel('dm')
  channel.on('message', onMessage)

  const { id } = await waypost.ready
  const getReport = (): { mail?: { state: string } } => waypost.status().report ?? {}
  while (getReport().mail?.state !== 'open') {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
  }

  return { address: id, send: (text, to) => channel.send(text, { to }) }
})
