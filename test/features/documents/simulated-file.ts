// Creates files for simulated clients, because a real Blob would be read outside virtual time.

export function createFile(size = 7, { byte = 42 } = {}): File {
  const bytes = new Uint8Array(size).fill(byte)
  return Object.assign(new File([bytes], 'photo.png', { type: 'image/png' }), {
    slice: (start: number, end: number) => ({
      arrayBuffer: async () => bytes.slice(start, end).buffer,
    }),
  })
}
