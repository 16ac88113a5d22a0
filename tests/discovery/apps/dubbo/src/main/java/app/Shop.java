package app;

public interface Shop {
    String host();
}
