// Keeps the optimized code for short-lived objects from being thrown away.
//
// If a full garbage collection finds no instance of a class, V8 drops the class's shape (its hidden class), and with it
// all code that was optimized for that shape. Collections usually run between two steps, when no accessor or reader
// exists. A busy node would then compile its whole hot path again every few seconds.

const kept: object[] = []

/**
 * Keeps these instances alive for the lifetime of the process, so that V8 does not discard the shapes (hidden classes)
 * of their classes.
 */
export const keepShapes = (...instances: object[]): void => {
  kept.push(...instances)
}
