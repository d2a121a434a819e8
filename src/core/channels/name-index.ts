interface Named {
  readonly name: string
}

/** A block is split beyond this length. */
const blockMax = 256

/** Returns the index of the first item whose name is not before `name`. */
const search = <Item>(items: readonly Item[], name: string, nameOf: (item: Item) => string): number => {
  let low = 0
  let high = items.length
  while (low < high) {
    const middle = (low + high) >> 1
    if (nameOf(items[middle] as Item) < name) low = middle + 1
    else high = middle
  }
  return low
}

const ownName = ({ name }: Named): string => name
const lastName = (block: readonly Named[]): string => block[block.length - 1]?.name ?? ''

/** Items in the order of their names. They lie in short blocks, so adding one moves few others. */
export class NameIndex<Item extends Named> {
  /** No block is empty. */
  readonly #blocks: Item[][] = []

  add(item: Item): void {
    const blocks = this.#blocks
    const at = Math.min(search(blocks, item.name, lastName), blocks.length - 1)
    const block = blocks[at]
    if (!block) blocks.push([item])
    else {
      block.splice(search(block, item.name, ownName), 0, item)
      if (block.length > blockMax) blocks.splice(at + 1, 0, block.splice(blockMax / 2))
    }
  }

  /** Removes an item of this index. */
  delete({ name }: Item): void {
    const at = search(this.#blocks, name, lastName)
    const block = this.#blocks[at]
    block?.splice(search(block, name, ownName), 1)
    if (block?.length === 0) this.#blocks.splice(at, 1)
  }

  /** Yields the items in order, beginning with the first whose name is not before this one. */
  *from(name: string): Generator<Item> {
    for (let at = search(this.#blocks, name, lastName); at < this.#blocks.length; at++) {
      const block = this.#blocks[at] as Item[]
      yield* block.slice(search(block, name, ownName))
    }
  }
}
