// The chat: messages with their delivery states, and notes about peers that join or leave.

import type { Room } from '../../client/index.ts'
import { announce, find, make } from '../dom.ts'
import { clock, milliseconds } from '../format.ts'
import { sanitize } from '../untrusted-text.ts'
import { dotOf, type HasProfile, nameOf, type Profile } from './profile.ts'

const LINES_MAX = 200
const TEXT_CHARS_MAX = 1_000

export function openChat(room: Room<Profile>): (text: string) => Promise<void> {
  const chat = room.channel('chat')
  chat.on('message', (text, { from, via }) => {
    // Other applications may write anything to this channel.
    if (typeof text !== 'string') return
    addMessage(from, nameOf(from), text, via)
    announce(`${nameOf(from)}: ${sanitize(text, 200)}`)
  })
  return async (text) => {
    const receipt = addMessage(room, 'You', text, 'sending…')
    const receivers = room.peers.length
    const startedAtMs = performance.now()
    try {
      const { via } = await chat.send(text)
      const took = `${via} · ${milliseconds(performance.now() - startedAtMs)} ms`
      // With several receivers, `send()` resolves when the first of them has the message.
      const sent = receivers === 1 ? `delivered · ${took}` : `sent · ${took}`
      receipt.textContent = receivers === 0 ? 'nobody else is here' : sent
      receipt.dataset.tone = receivers === 0 ? 'quiet' : 'good'
    } catch (error) {
      receipt.textContent = `not delivered: ${(error as Error).message}`
      receipt.dataset.tone = 'bad'
      announce('Your message was not delivered')
    }
  }
}

/** Returns the element that shows the delivery state. */
function addMessage(from: HasProfile, name: string, text: string, state: string): HTMLElement {
  const receipt = make('span', { class: 'receipt' }, state)
  addLine(
    { class: 'message' },
    make('p', { class: 'who' }, dotOf(from), make('bdi', { class: 'name' }, name), receipt, timeNow()),
    make('p', { class: 'text', dir: 'auto' }, sanitize(text, TEXT_CHARS_MAX)),
  )
  return receipt
}

/** For events that everyone sees, such as arrivals. */
export function addNote(text: string): void {
  addLine({ class: 'note' }, make('p', {}, text), timeNow())
  announce(text)
}

/** Scrolls to the new line, unless the reader has scrolled up. */
function addLine(attributes: Readonly<Record<string, string>>, ...content: Node[]): void {
  const list = find(document, '#chat', HTMLElement)
  const { scrollHeight, scrollTop, clientHeight } = list
  list.append(make('li', attributes, ...content))
  while (list.childElementCount > LINES_MAX) list.firstElementChild?.remove()
  if (scrollHeight - scrollTop - clientHeight < 40) list.scrollTop = list.scrollHeight
}

const timeNow = () => make('time', {}, clock(new Date()))
