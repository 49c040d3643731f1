// An auction with two connections: bids go to the PartyKit server in worker.ts, and the chat goes
// from peer to peer.
import { PartySocket } from 'partysocket'
import { createClient } from 'waypost'
import {
  $,
  avatar,
  el,
  guestName,
  lookOf,
  showError,
  showPeopleIn,
  showStatus,
} from '../shared/ui.ts'
import type { Standing } from './bid.ts'

const name = guestName()

function onSubmit(selector: string, listener: (value: string) => void) {
  const form = $<HTMLFormElement>(selector)
  form.onsubmit = (event) => {
    event.preventDefault()
    listener(String(new FormData(form).get('value')))
    form.reset()
  }
}

// The auction is a PartyKit room.
const auction = new PartySocket({ host: location.host, party: 'auction', room: 'painting' })
const bidButton = $<HTMLButtonElement>('#bid button')
auction.onmessage = ({ data }) => {
  const { highest, isRefused }: Standing = JSON.parse(data)
  $('#price').textContent = `$${highest.amount}`
  const standing = highest.amount > 0 ? `Highest bid by ${highest.name}` : 'No bids yet'
  $('#standing').textContent = `${isRefused ? 'Your bid was refused. ' : ''}${standing}`
  bidButton.disabled = false
}
auction.onclose = () => {
  $('#standing').textContent = 'Reconnecting to the auction…'
  bidButton.disabled = true
}
onSubmit('#bid', (amount) => auction.send(JSON.stringify({ name, amount: Number(amount) })))

// The chat is a Waypost room.
const room = createClient({ edge: '/edge' }).room('painting', { presence: { name } })
room.on('state', showStatus)
showPeopleIn(room)

const chat = room.channel<string>('chat')
chat.on('message', (text, { from }) => showMessage(lookOf(from.presence.name).name, text))
onSubmit('#chat', (text) => {
  showMessage('You', text, 'message own')
  chat.send(text).catch(showError)
})
$<HTMLButtonElement>('#chat button').disabled = false

function showMessage(from: string, text: string, className = 'message') {
  $('#messages').append(el('li', className, avatar(from), el('small', '', from), el('p', '', text)))
}
