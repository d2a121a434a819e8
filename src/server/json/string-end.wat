;; Finds the end of a JSON string: the next quote, backslash or control character.
;; It checks 16 bytes at a time. A loop in JavaScript takes a nanosecond for each byte.
;; `string-end.ts` holds this module in compiled form. A test compares the two.
(module
  ;; The shared read buffer, the copies, and a page so that the search may read past an end. See `string-end.ts`.
  (memory (export "memory") 3 3)

  ;; Returns the index of the first match, or $end. The sign bit is set if a byte outside ASCII precedes the match.
  (func (export "find") (param $at i32) (param $end i32) (result i32)
    (local $seen v128) ;; all bytes before $at, joined by OR
    (local $matches v128)
    (local $all v128)
    (local $bytes v128)
    (local $control v128)
    (local $quote v128)
    (local $backslash v128)
    (local $mask i32) ;; one bit for each of 16 bytes, set if it matches
    (local $left i32)

    (local.set $control (i8x16.splat (i32.const 0x1f)))
    (local.set $quote (i8x16.splat (i32.const 0x22)))
    (local.set $backslash (i8x16.splat (i32.const 0x5c)))

    ;; Skip blocks of 64 bytes without a match.
    (block $isNear
      (loop $next
        (br_if $isNear (i32.lt_s (i32.sub (local.get $end) (local.get $at)) (i32.const 64)))
        (local.set $matches
          (v128.or
            (v128.or
              (i8x16.le_u (local.tee $bytes (v128.load align=1 (local.get $at))) (local.get $control))
              (i8x16.eq (local.get $bytes) (local.get $quote)))
            (i8x16.eq (local.get $bytes) (local.get $backslash))))
        (local.set $all (v128.or (local.get $bytes) (local.get $seen)))
        (local.set $matches (v128.or
          (v128.or
            (v128.or
              (i8x16.le_u (local.tee $bytes (v128.load offset=16 align=1 (local.get $at))) (local.get $control))
              (i8x16.eq (local.get $bytes) (local.get $quote)))
            (i8x16.eq (local.get $bytes) (local.get $backslash)))
          (local.get $matches)))
        (local.set $all (v128.or (local.get $bytes) (local.get $all)))

        (local.set $matches (v128.or
          (v128.or
            (v128.or
              (i8x16.le_u (local.tee $bytes (v128.load offset=32 align=1 (local.get $at))) (local.get $control))
              (i8x16.eq (local.get $bytes) (local.get $quote)))
            (i8x16.eq (local.get $bytes) (local.get $backslash)))
          (local.get $matches)))
        (local.set $all (v128.or (local.get $bytes) (local.get $all)))

        (local.set $matches (v128.or
          (v128.or
            (v128.or
              (i8x16.le_u (local.tee $bytes (v128.load offset=48 align=1 (local.get $at))) (local.get $control))
              (i8x16.eq (local.get $bytes) (local.get $quote)))
            (i8x16.eq (local.get $bytes) (local.get $backslash)))
          (local.get $matches)))
        (local.set $all (v128.or (local.get $bytes) (local.get $all)))
        (br_if $isNear (v128.any_true (local.get $matches)))
        (local.set $seen (local.get $all))
        (local.set $at (i32.add (local.get $at) (i32.const 64)))
        (br $next)))

    ;; Search 16 bytes at a time. Bytes after the end count as matches, so the loop ends.
    (loop $next
      (local.set $mask (i8x16.bitmask
        (v128.or
          (v128.or
            (i8x16.le_u (local.tee $bytes (v128.load align=1 (local.get $at))) (local.get $control))
            (i8x16.eq (local.get $bytes) (local.get $quote)))
          (i8x16.eq (local.get $bytes) (local.get $backslash)))))
      (if (i32.lt_s (local.tee $left (i32.sub (local.get $end) (local.get $at))) (i32.const 16))
        (then (local.set $mask (i32.or (local.get $mask) (i32.shl (i32.const -1) (local.get $left))))))
      (if (i32.eqz (local.get $mask))
        (then
          (local.set $seen (v128.or (local.get $seen) (local.get $bytes)))
          (local.set $at (i32.add (local.get $at) (i32.const 16)))
          (br $next))))

    (i32.or
      (i32.add (local.get $at) (i32.ctz (local.get $mask)))
      (i32.shl
        (i32.eqz (i32.eqz (i32.or
          (i8x16.bitmask (local.get $seen))
          ;; Of the last 16 bytes, only those before the match count.
          (i32.and
            (i8x16.bitmask (local.get $bytes))
            (i32.sub
              (i32.and (i32.sub (i32.const 0) (local.get $mask)) (local.get $mask))
              (i32.const 1))))))
        (i32.const 31)))))
