// Four peers race for the same seats, and a DAG decides who gets each. All four run in this tab,
// and the page shows what the visitor's own peer sees. The DAG itself is in peer.ts.
import { hasErrorCode } from 'waypost'
import { $, showError, showStatus } from '../shared/ui.ts'
import { Graph } from './graph.ts'
import { Peer } from './peer.ts'
import { playRivals } from './rivals.ts'
import { View } from './view.ts'

function fail(error: Error): never {
  showStatus('closed', error)
  throw error
}

const you = new Peer('You')
const rivals = ['Ada', 'Ben', 'Zoe'].map((name) => new Peer(name))
const peers = [you, ...rivals]
let race = 0

const graph = new Graph(peers)
const view = new View(you, rivals, { book, toggle })
const render = () => view.render(race, graph.pending)
render()

you.waypost.on('state', showStatus)
const clients = await Promise.all(peers.map(({ waypost }) => waypost.ready)).catch(fail)
const members = clients.map(({ id }) => id)

const { agreement, dag } = you.switchOn(members, render)
const sessions = rivals.map((rival) => rival.switchOn(members, render))

// The view explains a missing quorum, with names instead of ids.
dag.on('state', (state, error) =>
  showStatus(state, hasErrorCode(error, 'too-few-peers') ? undefined : error),
)
agreement.on('state', render)

// Vertices of an abandoned race can still arrive, and still become final.
dag.on('vertex', (vertex) => {
  if (vertex.value.race === race) {
    graph.show(vertex, 'pending')
    render()
  }
})
dag.on('final', (vertex) => {
  if (vertex.value.race === race) {
    graph.show(vertex, vertex.isAccepted ? 'won' : 'lost')
    view.addResult(vertex)
  }
})

await Promise.all([dag.ready, ...sessions.map(({ dag }) => dag.ready)]).catch(fail)
$('#restart').onclick = startRace
startRace()

function startRace() {
  const thisRace = ++race
  graph.clear()
  view.clear()
  render()

  const isOver = () => race !== thisRace || you.freeSeats(race).length === 0
  playRivals(rivals, race, isOver).catch(showError)
}

function book(seat: string) {
  you.book({ race, seat }).catch(showError)
}

function toggle(rival: Peer) {
  if (rival.session === undefined) {
    rival.switchOn(members, render)
  } else {
    rival.switchOff().catch(showError)
  }

  render()
}
