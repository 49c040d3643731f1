// Shows whether the edge is open to everyone.

import { make } from './dom.ts'
import { requestJson } from './edge/request.ts'

const LOCKED_OUT = 'The pages Try it and Doctor have no token, so they may be refused.'
const NOTICES = new Map<unknown, string>([
  ['open', 'This edge is open: everyone can join its rooms. Set the secret TOKEN_SECRET to require tokens.'],
  ['token', `This edge is closed: users need a token from your server. ${LOCKED_OUT}`],
  ['hook', `This edge is closed: your authorize hook decides who may enter. ${LOCKED_OUT}`],
])

export async function showAccess(main: HTMLElement): Promise<void> {
  const answer = await requestJson('v1/bootstrap', ({ access }) => access)
  const text = 'value' in answer && NOTICES.get(answer.value)
  if (!text) return
  const notice = make('p', { id: 'access' }, text)
  // On a closed edge, the notice explains the errors below it.
  if (answer.value === 'open') main.append(notice)
  else main.prepend(notice)
}
