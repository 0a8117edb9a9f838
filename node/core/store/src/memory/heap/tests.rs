//! Blocks keep their content, and memory is counted and given back.

use std::collections::HashMap;

use proptest::prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};

use super::{CLASS_SIZE, Heap, PAGE, SMALL_MAX, class_of};

#[test]
fn each_size_gets_the_smallest_class_that_fits() {
    for size in 1..=SMALL_MAX {
        let class = class_of(size);
        assert!(usize::from(CLASS_SIZE[class]) >= size, "{size}");
        assert!(class == 0 || usize::from(CLASS_SIZE[class - 1]) < size, "{size}");
    }
}

#[derive(Debug, Clone)]
enum Step {
    Allocate(usize),
    Release(usize),
    Resize(usize, usize),
    Compact,
    Renew(usize),
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (8..700_usize).prop_map(Step::Allocate),
        1 => (8..9_000_usize).prop_map(Step::Allocate),
        3 => any::<usize>().prop_map(Step::Release),
        1 => (any::<usize>(), 1..20_000_usize).prop_map(|(pick, size)| Step::Resize(pick, size)),
        1 => Just(Step::Compact),
        1 => (1..100_000_usize).prop_map(Step::Renew),
    ]
}

proptest! {
    #[test]
    fn blocks_keep_their_content_and_memory_is_accounted_for(
        steps in proptest::collection::vec(steps(), 1..400),
    ) {
        let mut heap = Heap::new();
        let mut blocks = Vec::new();
        for (mark, step) in steps.into_iter().enumerate() {
            let mark = mark as u8 | 1;
            match step {
                Step::Allocate(size) => {
                    let handle = heap.allocate(size).unwrap();
                    heap.bytes_mut(handle)[..size].fill(mark);
                    blocks.push((handle, size, mark));
                }
                Step::Release(pick) if !blocks.is_empty() => {
                    let (handle, ..) = blocks.swap_remove(pick % blocks.len());
                    heap.release(handle);
                }
                Step::Resize(pick, size) if !blocks.is_empty() => {
                    let pick = pick % blocks.len();
                    let (handle, old, mark) = blocks[pick];
                    if heap.resize_large(handle, size) {
                        heap.bytes_mut(handle)[old.min(size)..size].fill(mark);
                        blocks[pick].1 = size;
                    }
                }
                Step::Compact => {
                    let held = heap.held;
                    let compacted = heap.compact(|_, old, new| {
                        let moved = blocks.iter_mut().find(|(handle, ..)| *handle == old);
                        moved.expect("only blocks in use are moved").0 = new;
                    });
                    prop_assert!(!compacted || heap.held < held);
                }
                Step::Renew(bytes) => heap.renew(bytes),
                _ => {}
            }
            let by_handle: HashMap<_, _> = blocks.iter().map(|(handle, ..)| (handle.0, ())).collect();
            prop_assert_eq!(by_handle.len(), blocks.len());
            prop_assert_eq!(
                heap.used_bytes(),
                blocks.iter().map(|(handle, ..)| heap.block_size(*handle)).sum::<usize>()
            );
        }
        for (handle, size, mark) in &blocks {
            prop_assert!(heap.bytes(*handle)[..*size].iter().all(|byte| byte == mark));
        }
        for (handle, ..) in blocks {
            heap.release(handle);
        }
        prop_assert_eq!(heap.used_bytes(), 0);
    }
}

#[test]
fn sparse_pages_are_found_behind_many_full_ones() {
    let mut heap = Heap::new();
    let handles: Vec<_> = (0..16_000).map(|_| heap.allocate(1_024).unwrap()).collect();
    handles.iter().for_each(|handle| heap.bytes_mut(*handle)[0] = 1);
    // The first half of the pages keeps one block each, and the second loses one.
    let released = handles.iter().enumerate().filter(|(place, _)| (place % 16 == 0) == (*place >= 8_000));
    released.for_each(|(_, handle)| heap.release(*handle));
    while heap.compact(|_, _, _| {}) {}
    assert!(heap.idle_bytes() < heap.used_bytes() / 8, "{} bytes are idle", heap.idle_bytes());
}

#[test]
fn idle_memory_shrinks_with_the_data() {
    let mut heap = Heap::new();
    let handles: Vec<_> = (0..16_000).map(|_| heap.allocate(1_024).unwrap()).collect();
    handles.iter().for_each(|handle| heap.bytes_mut(*handle)[0] = 1);
    handles.iter().skip(1_000).step_by(16).for_each(|handle| heap.release(*handle));
    assert!(!heap.compact(|_, _, _| {}));
    handles
        .iter()
        .skip(1_000)
        .enumerate()
        .filter(|(place, _)| place % 16 > 1)
        .for_each(|(_, handle)| heap.release(*handle));
    while heap.compact(|_, _, _| {}) {}
    assert!(heap.idle_bytes() < heap.used_bytes() / 8, "{} bytes are idle", heap.idle_bytes());
}

#[test]
fn empty_pages_are_given_back() {
    let mut heap = Heap::new();
    let handles: Vec<_> = (0..10_000).map(|_| heap.allocate(136).unwrap()).collect();
    assert!(heap.idle_bytes() < PAGE + heap.used_bytes() / 50);
    for handle in handles {
        heap.release(handle);
    }
    assert_eq!(heap.held, 0);
}

#[test]
fn few_blocks_of_many_sizes_do_not_each_take_a_large_page() {
    let mut heap = Heap::new();
    for _ in 0..20 {
        (64..SMALL_MAX).step_by(8).for_each(|size| _ = heap.allocate(size).unwrap());
    }
    assert!(heap.idle_bytes() < heap.used_bytes() / 8, "{} idle, {} used", heap.idle_bytes(), heap.used_bytes());
}

#[test]
fn sparse_pages_are_given_back() {
    let mut heap = Heap::new();
    let mut handles: Vec<_> = (0..100_000).map(|_| heap.allocate(136).unwrap()).collect();
    handles.iter().for_each(|handle| heap.bytes_mut(*handle)[0] = 1);
    // One block in ten stays, which leaves no page empty.
    let kept = handles.split_off(90_000);
    let mut kept: Vec<_> = kept.into_iter().zip(handles.iter().step_by(9).copied()).collect();
    for (index, handle) in handles.into_iter().enumerate() {
        if index % 9 != 0 {
            heap.release(handle);
        }
    }
    kept.iter().for_each(|(last, _)| heap.release(*last));
    let before = heap.idle_bytes();
    let places: HashMap<_, _> = kept.iter().enumerate().map(|(index, (_, handle))| (handle.0, index)).collect();
    let mut places = places;
    while heap.compact(|_, old, new| {
        let index = places.remove(&old.0).expect("only blocks in use are moved");
        places.insert(new.0, index);
        kept[index].1 = new;
    }) {}
    assert!(before > heap.used_bytes() * 5, "{before}");
    assert!(heap.idle_bytes() < heap.used_bytes() / 2, "{} idle, {} used", heap.idle_bytes(), heap.used_bytes());
    kept.iter().for_each(|(_, handle)| heap.release(*handle));
    assert_eq!((heap.used_bytes(), heap.held), (0, 0));
}
