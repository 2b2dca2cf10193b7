//! Forwards the engine's options from the builders of the other kinds of log.

/// Defines the common setters and those listed in the call. The builder needs a method `engine`
/// that modifies its [`Builder`](crate::Builder).
macro_rules! engine_setters {
    (@each $($(#[$doc:meta])* $name:ident($value:ident: $type:ty);)*) => {$(
        $(#[$doc])*
        #[doc = concat!(
            " See [`Builder::", stringify!($name), "`](crate::Builder::", stringify!($name), ")."
        )]
        pub fn $name(self, $value: $type) -> Self {
            self.engine(|engine| engine.$name($value))
        }
    )*};
    ($($own:tt)*) => {
        $crate::engine_setters! { @each
            $($own)*
            /// Whether opening creates a log that does not exist.
            create_if_missing(create: bool);
            /// The I/O backend.
            backend(kind: $crate::BackendKind);
            /// How a batch is made durable.
            strategy(strategy: Option<$crate::Strategy>);
            /// Whether writes bypass the page cache, on Linux. At the level `Written`, `true` also
            /// selects the format in which each batch has its own blocks.
            direct_io(direct: bool);
            /// Enables the adaptive commit delay.
            gather(gather: bool);
            /// Lets a blocking appender commit a batch itself.
            inline(inline: bool);
            /// Lets io_uring commit on the CPU that gets the disk's completions.
            auto_pin(auto_pin: bool);
            /// The CPU to which the ring thread is pinned.
            ring_cpu(cpu: Option<usize>);
            /// The maximum batch size.
            batch_bytes(bytes: usize);
            /// The queue capacity.
            queue_bytes(bytes: usize);
            /// The maximum number of batches in flight.
            queue_depth(depth: usize);
            /// How segments are preallocated.
            preallocate(blocks: Option<$crate::Blocks>);
            /// The size of the first segment after opening.
            first_segment_bytes(bytes: u64);
            /// The minimum number of preallocated segments.
            spare_segments(count: usize);
            /// The time after which a written record is synced in the background.
            sync_after(delay: Option<std::time::Duration>);
            /// The idle time after which the durable watermark is stored.
            note_after(pause: Option<std::time::Duration>);
            /// An application-defined label.
            label(label: [u8; $crate::LABEL_BYTES]);
        }

        /// Selects a simulated disk. See [`Builder::disk`](crate::Builder::disk).
        #[cfg(any(test, feature = "sim"))]
        pub fn disk(self, disk: &$crate::SimDisk) -> Self {
            self.engine(|engine| engine.disk(disk))
        }

        /// Reports a stall. See [`Builder::on_stall`](crate::Builder::on_stall).
        pub fn on_stall(
            self,
            threshold: std::time::Duration,
            callback: impl Fn(&$crate::Stall) + Send + Sync + 'static,
        ) -> Self {
            self.engine(|engine| engine.on_stall(threshold, callback))
        }
    };
}

pub(crate) use engine_setters;
