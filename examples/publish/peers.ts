// Two peers, each with a client and an identity of its own. They never connect to each other.
import { createClient } from 'waypost'
import { openDht } from 'waypost/dht'

/** Ada stores a text under its hash, and points a name at that. Only she can sign that name. */
export async function openAda(edge: string, name: string) {
  // A name belongs to an identity, so this browser keeps Ada's for the next visit.
  const waypost = await createClient({ edge, identity: 'author' }).ready
  const dht = openDht(waypost)

  return {
    id: waypost.id,
    close: () => waypost.close(),

    /** Resolves to the number of the new version. */
    async publish(text: string) {
      const cid = await dht.put(new TextEncoder().encode(text))
      const { sequence } = await dht.publish(name, cid)
      return sequence
    },
  }
}

/** Bob needs only the author's id and the name. He verifies her signature and the text's hash. */
export function openBob(edge: string, name: string) {
  const dht = openDht(createClient({ edge }))

  return {
    async lookUp(authorId: string) {
      const { value, sequence } = await dht.resolve(authorId, name)
      const text = new TextDecoder().decode(await dht.get(String(value)))
      return { text, version: sequence }
    },
  }
}
