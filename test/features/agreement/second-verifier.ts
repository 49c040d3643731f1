// An independent proof verifier, written from the formats in
// protocol/features/agreement/README.md. It imports nothing, and uses the platform's ML-DSA and
// Ed25519.

export interface Verified {
  readonly number: number
  readonly key: string
  /** The value as CBOR, or a list of 32-byte ids if the key is `members`. */
  readonly value: Buffer
}

const KEY = 1985
const KEY_HEADER = 33
const SIGNATURE = 3309
const COMMIT = 2

const sha256 = async (...parts: Uint8Array[]) =>
  Buffer.from(await crypto.subtle.digest('SHA-256', Buffer.concat(parts)))

const isZeros = (bytes: Buffer) => bytes.every((byte) => byte === 0)
const isEphemeral = (key: Buffer) => key[0] === 0 && isZeros(key.subarray(KEY_HEADER))

async function peerIdOf(key: Buffer): Promise<Buffer> {
  const mlDsaKeyHash = isEphemeral(key) ? Buffer.alloc(32) : await sha256(key.subarray(KEY_HEADER))
  return sha256(Buffer.from('waypost/1 peer id'), key.subarray(0, KEY_HEADER), mlDsaKeyHash)
}

function need(condition: boolean): void {
  if (!condition) {
    throw new RangeError('invalid proof')
  }
}

function cursorOn(bytes: Buffer) {
  let at = 0
  const take = (length: number) => {
    need(at + length <= bytes.length)
    at += length
    return bytes.subarray(at - length, at)
  }

  return {
    take,
    counted: (width: number) => take(take(width).readUIntBE(0, width)),
    isDone: () => at === bytes.length,
  }
}

async function parseProposal(bytes: Buffer) {
  const { take, counted, isDone } = cursorOn(bytes)
  need(take(1)[0] === 1)

  const agreement = take(32)
  take(8 + 4)

  const key = counted(1).toString()
  const value = counted(2)
  const validators = take(32 * take(1).readUInt8())
  counted(2)
  take(KEY + SIGNATURE)
  need(isDone())

  return { id: await sha256(bytes), agreement, key, value, validators }
}

/** Returns the hex ids of the members that vote in the epoch. */
function validatorsOf(epoch: Awaited<ReturnType<typeof parseProposal>>): string[] {
  const members = epoch.value.subarray(epoch.key === 'founding' ? 32 : 0)
  const ids = epoch.validators.length > 0 ? epoch.validators : members
  return ids.toString('hex').match(/.{64}/g) ?? []
}

async function isSigned(key: Buffer, signature: Buffer, message: Buffer): Promise<boolean> {
  const subtle = crypto.subtle as unknown as Record<
    'importKey' | 'verify',
    (...all: unknown[]) => Promise<unknown>
  >
  const context = Buffer.from('waypost/1 vote')
  const signed = Buffer.concat([key.subarray(0, KEY_HEADER), message])

  if (isEphemeral(key)) {
    const ed25519Key = key.subarray(1, KEY_HEADER)
    const imported = await subtle.importKey('raw', ed25519Key, 'Ed25519', false, ['verify'])
    const marked = Buffer.concat([Buffer.of(context.length), context, Buffer.of(0xff), signed])
    const isValid = await subtle.verify('Ed25519', imported, signature.subarray(0, 64), marked)

    return isValid === true && isZeros(signature.subarray(64))
  }

  const mlDsaKey = key.subarray(KEY_HEADER)
  const imported = await subtle.importKey('raw-public', mlDsaKey, 'ML-DSA-65', false, ['verify'])
  const algorithm = { name: 'ML-DSA-65', context }

  return (await subtle.verify(algorithm, imported, signature, signed)) === true
}

async function check(proof: Buffer, id: string): Promise<Verified | undefined> {
  const { take, counted, isDone } = cursorOn(proof)
  let epoch = await parseProposal(counted(2))
  need(epoch.id.toString('base64url') === id && epoch.key === 'founding')

  const agreement = epoch.id
  let last: Verified | undefined

  while (!isDone()) {
    need(epoch.key === 'members' || last === undefined)
    const header = take(4 + 1 + 4 + 32)
    const number = header.readUInt32BE(0)
    const proposal = await parseProposal(counted(2))
    need(
      header[4] === COMMIT && number > (last?.number ?? 0) && proposal.agreement.equals(agreement),
    )

    const signers = validatorsOf(epoch)
    const count = take(2).readUInt16BE()
    need(count === Math.floor((2 * signers.length) / 3) + 1)

    let previous = ''
    for (let each = 0; each < count; each++) {
      const [key, signature] = [take(KEY), take(SIGNATURE)]
      const signer = (await peerIdOf(key)).toString('hex')
      need(signer > previous && signers.includes(signer))
      need(await isSigned(key, signature, Buffer.concat([epoch.id, header, proposal.id])))
      previous = signer
    }

    last = { number, key: proposal.key, value: proposal.value }
    epoch = proposal
  }

  return last
}

/** Resolves to undefined if the proof is invalid. */
export function verifyProof(proof: Uint8Array, id: string): Promise<Verified | undefined> {
  return check(Buffer.from(proof), id).catch((error) =>
    error instanceof RangeError ? undefined : Promise.reject(error),
  )
}
