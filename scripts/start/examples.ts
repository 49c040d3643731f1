// The examples that `npm start` offers, in the order of its gallery.

export interface Example {
  readonly name: string
  readonly summary: string
  /** An example with server code needs its own Worker, so it runs on another port. */
  readonly hasServer?: boolean
}

export const GALLERY: readonly Example[] = [
  {
    name: 'workspace',
    summary: 'A team app with logins, a board, chat, documents and a bot.',
    hasServer: true,
  },
  {
    name: 'nextjs',
    summary: 'Notes and drawings in Next.js, with logins and search.',
    hasServer: true,
  },
  { name: 'chat', summary: 'Messages, reactions and typing indicators in a room.' },
  { name: 'cursors', summary: 'A game with live pointers, a host and late joiners.' },
  { name: 'editor', summary: 'An encrypted document that accepts edits offline.' },
  { name: 'video-call', summary: 'Audio and video between browsers.' },
  { name: 'file-drop', summary: 'File transfers to everyone who has the link.' },
  { name: 'training', summary: 'Peers train a neural network to read handwritten digits.' },
  { name: 'seats', summary: 'Peers race for the same seats, and a DAG decides who gets each.' },
  {
    name: 'publish',
    summary: 'Ada publishes a note in the DHT, and Bob finds it, even after she has left.',
  },
  { name: 'worker', summary: 'Your own server routes beside the edge.', hasServer: true },
  { name: 'partykit', summary: 'An auction that a PartyKit server decides.', hasServer: true },
]
