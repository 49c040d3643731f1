// An auction with two connections: bids go to the PartyKit server in worker.ts, and the chat goes from peer to peer.
import { PartySocket } from 'partysocket'
import { connect } from 'waypost'
import type { Standing } from './bid.ts'

const name = `Guest ${Math.floor(Math.random() * 1000)}`
const element = (id: string) => document.getElementById(id) as HTMLElement

function onSubmit(id: string, listener: (value: string) => void): void {
  const form = element(id) as HTMLFormElement
  form.addEventListener('submit', (event) => {
    event.preventDefault()
    listener(String(new FormData(form).get('value')))
    form.reset()
  })
  form.querySelector('button')?.removeAttribute('disabled')
}

function log(text: string): void {
  element('log').append(Object.assign(document.createElement('li'), { textContent: text }))
}

const auction = new PartySocket({ host: location.host, party: 'auction', room: 'painting' })
auction.addEventListener('message', ({ data }) => {
  const { highest, isRefused }: Standing = JSON.parse(data)
  const standing = `The highest bid is ${highest.amount}, by ${highest.name}.`
  element('standing').textContent = isRefused ? `Your bid was refused. ${standing}` : standing
})
onSubmit('bid', (amount) => auction.send(JSON.stringify({ name, amount: Number(amount) })))

const waypost = await connect('/edge')
const room = await waypost.join('painting')
const chat = room.channel<string>('chat')
chat.on('message', (line) => log(String(line)))
onSubmit('chat', (text) => {
  log(`You: ${text}`)
  chat.send(`${name}: ${text}`).catch((error) => log(`Not sent: ${error.message}`))
})

function showCount(): void {
  element('count').textContent = `${room.peers.length + 1} here`
}
room.on('join', showCount)
room.on('leave', showCount)
showCount()
